// What the package exports at run time. Every copy of one build hands out the
// classes of the first, so `instanceof` holds between them, and they share one thread.
import * as own from "./index.js";
import { shared } from "./shared.js";

/** A digest of the code, from build.cjs. */
declare const BUILD_ID: string;

export const {
  App, Client, Decline, Reject, RetryLater, Suspended,
  MortarMQError, AuthError, ConflictError, InvalidError, JobFailedError, NotFoundError, UnavailableError,
} = shared(BUILD_ID, own);
