import { inspect } from "node:util";
import { Payload } from "./payload.js";

/**
 * A job's result, which shows its content in `JSON.stringify` and `console.log`. Other payloads do
 * not: a route that sends a whole JobInfo, or a logged JobFailedError, would reveal the arguments.
 */
export class ResultPayload<R> extends Payload<R> {
  readonly #isBinary: boolean;

  constructor(content: string, encoding?: "base64") {
    super(content, encoding);
    this.#isBinary = encoding !== undefined;
  }

  toJSON(): unknown {
    const content = this.#read();
    if (Buffer.isBuffer(content)) return content.toString("base64");
    // The caller's JSON.stringify would throw at a bigint.
    return JSON.parse(
      JSON.stringify(content, (_, v: unknown) => (typeof v === "bigint" ? String(v) : v)),
    );
  }

  [inspect.custom](_depth: number, options: object): string {
    return `Payload(${inspect(this.#read(), options)})`;
  }

  /** A result has no content type, so this takes the first form that fits. */
  #read(): unknown {
    if (this.#isBinary) return this.bytes();
    try {
      return this.json();
    } catch {
      return this.text() || null;
    }
  }
}
