import type { OnReadOpts, Socket } from "node:net";
import { performance } from "node:perf_hooks";
import { HTTPParser } from "http-parser-js";

/** Those headers of a response that the transport reads. */
export interface ResponseHeaders {
  location?: string;
  lineage?: string;
}

/** Gets the one outcome of a request. */
export interface Listener {
  onAnswer(status: number, text: string, headers: ResponseHeaders): void;
  onError(error: Error): void;
}

/** A request under way. It must not be used after its outcome. */
export interface Exchange {
  /** Until then the server has certainly not got the request. */
  readonly connected: boolean;
  abort(error: Error): void;
}

export const idleMillis = 60_000;
const idleConnectionsMax = 256;
/** A firewall may have forgotten a connection that has been idle for longer. */
const freshMillis = 15_000;

/**
 * When a connection became idle. A frozen process, such as a serverless function, runs no timer
 * that would close it. Some hosts stop the monotonic clock too, so both clocks count.
 */
export class IdleSince {
  readonly #monotonic = performance.now();
  readonly #wall = Date.now();

  get isStale(): boolean {
    return Math.max(performance.now() - this.#monotonic, Date.now() - this.#wall) > freshMillis;
  }
}

/** All sockets of a thread read into it, and each read is parsed before the next. */
const readBuffer = Buffer.allocUnsafe(64 << 10);

/** A connection of HTTP/1.1, for one request at a time. */
export class Connection implements Exchange {
  connected = false;
  idleSince: IdleSince | undefined;
  readonly #socket: Socket;
  readonly #idle: Connection[];
  readonly #parser = new HTTPParser(HTTPParser.RESPONSE);
  #listener: Listener | undefined;
  #status = 0;
  #headers: ResponseHeaders = {};
  #body: Buffer[] = [];
  #isComplete = false;
  #keepMillis = 0;

  /** It is in the list `idle` whenever it can take another request. */
  constructor(connect: (onread: OnReadOpts) => Socket, idle: Connection[]) {
    this.#idle = idle;
    this.#parser[HTTPParser.kOnHeadersComplete] = ({ statusCode, shouldKeepAlive, headers }) => {
      if (this.#isComplete) throw new Error("there are two answers to one request");
      this.#status = statusCode;
      this.#headers = {
        location: statusCode >= 300 ? headerOf(headers, "location") : undefined,
        lineage: headerOf(headers, "mortarmq-lineage"),
      };
      this.#keepMillis = shouldKeepAlive ? keepMillis(headers) : 0;
    };
    this.#parser[HTTPParser.kOnBody] = (part, _, length) => {
      // The parser would step back at a negative length, perhaps for ever.
      if (!(length > 0)) throw new Error("the answer has a malformed length");
      this.#body.push(Buffer.from(part));
    };
    // The real answer follows one of 1xx.
    this.#parser[HTTPParser.kOnMessageComplete] = () =>
      void (this.#isComplete = this.#status >= 200);

    this.#socket = connect({ buffer: readBuffer, callback: (size) => this.#read(size) });
    this.#socket.setNoDelay().setKeepAlive(true, 1000);
    this.#socket.on("connect", () => (this.connected = true));
    this.#socket.on("timeout", () => this.#listener || this.close());
    this.#socket.on("error", (error) => this.abort(error));
    this.#socket.on("close", () =>
      this.abort(Object.assign(new Error("socket hang up"), { code: "ECONNRESET" })),
    );
    this.#socket.on("end", () => {
      this.#parser.finish(); // an answer without a length ends here
      if (this.#isComplete) this.#complete();
      this.close();
    });
  }

  send(request: string, listener: Listener): void {
    this.#listener = listener;
    this.#socket.ref().write(request);
  }

  abort(error: Error): void {
    this.close();
    this.#takeListener()?.onError(error);
  }

  #read(size: number): true {
    try {
      // Such as a proxy's 408, which must not become the answer to the next request.
      if (!this.#listener) throw new Error("there is an answer without a request");
      const parsed = this.#parser.execute(readBuffer, 0, size);
      if (typeof parsed !== "number") throw parsed;
      if (this.#isComplete) this.#complete();
    } catch (error) {
      this.abort(error as Error);
    }
    return true;
  }

  #complete(): void {
    const text = (this.#body.length === 1 ? this.#body[0]! : Buffer.concat(this.#body)).toString();
    this.#body = [];
    this.#isComplete = false;
    // A refusal may come before the whole request has left.
    if (
      this.#keepMillis > 0 &&
      this.#socket.writableLength === 0 &&
      this.#idle.length < idleConnectionsMax
    ) {
      if (this.#socket.timeout !== this.#keepMillis) this.#socket.setTimeout(this.#keepMillis);
      this.#socket.unref(); // it does not keep the process alive
      this.idleSince = new IdleSince();
      this.#idle.push(this);
    } else {
      this.close();
    }
    this.#takeListener()?.onAnswer(this.#status, text, this.#headers);
  }

  #takeListener(): Listener | undefined {
    const listener = this.#listener;
    this.#listener = undefined;
    return listener;
  }

  close(): void {
    const at = this.#idle.indexOf(this);
    if (at >= 0) this.#idle.splice(at, 1);
    this.#socket.destroy();
  }
}

/** Returns how long a connection may be idle: a second less than the server has announced. */
function keepMillis(headers: string[]): number {
  const announced = /timeout=(\d+)/.exec(headerOf(headers, "keep-alive") ?? "");
  return announced ? Math.min((Number(announced[1]) - 1) * 1000, idleMillis) : idleMillis;
}

/** `headers` has names and values in turn. */
function headerOf(headers: string[], name: string): string | undefined {
  for (let i = 0; i < headers.length; i += 2) {
    if (headers[i]!.toLowerCase() === name) return headers[i + 1];
  }
  return undefined;
}
