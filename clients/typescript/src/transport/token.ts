import { performance } from "node:perf_hooks";
import { invalid, type MortarMQError } from "../common/errors.js";
import { isRegular, readText } from "./textfile.js";

const rereadMillis = 1000;
/** The broker's rule: the base64 of "{" followed by a key, a space or a line break. */
const jwtStarts = ["eyJ", "eyA", "ewo", "ew0"];

/** A client's token, which may come from a file that another program renews. */
export class Token {
  /** A broker has accepted this token, or an earlier one. */
  wasAccepted = false;
  readonly #file: string | undefined;
  #value: string;
  #readAt = performance.now();

  constructor(text: string | undefined, file: string | undefined) {
    this.#value = checked(text || readText("tokenFile", file));
    // A pipe can be read only once.
    this.#file = !text && file && isRegular(file) ? file : undefined;
  }

  /** Returns the token for the next request. */
  current(): string {
    // A new static token is used only after a rejection, as the broker may not know it yet.
    const isDue = this.#isJWT() && performance.now() - this.#readAt >= rereadMillis;
    return isDue ? this.reread() : this.#value;
  }

  reread(): string {
    this.#readAt = performance.now();
    try {
      this.#value = checked(readText("tokenFile", this.#file)) || this.#value;
    } catch {
      // A file that is being replaced may be missing or empty. That keeps the last token.
    }
    return this.#value;
  }

  /** Reports whether a 401 is likely to end when the file changes. */
  awaitsRenewal(rejection: MortarMQError): boolean {
    // A JWT that has worked can also be half written, or have a key that was just rotated.
    const mayPass = rejection.reason === "token_expired" || (this.wasAccepted && this.#isJWT());
    return rejection.status === 401 && this.#file !== undefined && mayPass;
  }

  #isJWT(): boolean {
    return jwtStarts.some((start) => this.#value.startsWith(start));
  }
}

function checked(text = ""): string {
  const token = text.trim();
  if (/[^ -~]/.test(token)) throw invalid("the token must be one line of ASCII");
  return token;
}
