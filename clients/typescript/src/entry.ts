// What the package exports at run time. Every copy of one build hands out the
// classes of the first, so `instanceof` holds between them, and they share one thread.
import { shared } from "./common/shared.js";
import * as own from "./index.js";

/** A digest of the code, from build.cjs. */
declare const BUILD_ID: string;

export const {
  App,
  Client,
  Decline,
  Reject,
  ResultDroppedError,
  RetryLater,
  Suspended,
  StepFailed,
  ChildFailed,
  SimulationFailure,
  applyEvent,
  jobLogFields,
  MortarMQError,
  AuthError,
  ConflictError,
  InvalidError,
  JobFailedError,
  NotFoundError,
  PublishManyError,
  UnavailableError,
} = shared(BUILD_ID, own);
