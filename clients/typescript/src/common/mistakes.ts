// The errors of a handler's code that no retry can fix. The rule `rejectMistakes` does not retry them.
import { invalid, InvalidError } from "./errors.js";
import { chainOf } from "./log.js";

const mistakes = new WeakSet<object>();

export const mistake = (message: string): InvalidError => markAsMistake(invalid(message));

export function markAsMistake(error: InvalidError): InvalidError {
  mistakes.add(error);
  return error;
}

/** Marks the error of one of the library's own checks as a mistake, and throws it. */
export function throwAsMistake(error: unknown): never {
  if (error instanceof InvalidError && !error.status) mistakes.add(error);
  throw error;
}

/** Runs a check of a call's name or options. Its refusal is a mistake. */
export function checkCall<T>(check: () => T): T {
  try {
    return check();
  } catch (error) {
    return throwAsMistake(error);
  }
}

/** Runs a check of a value. If that refuses the value, the error is a mistake that names `what`. */
export function checkUse<T>(what: string, check: () => T): T {
  try {
    return check();
  } catch (error) {
    throw error instanceof InvalidError ? mistake(`${error.message} (in ${what})`) : error;
  }
}

/** An SDK may wrap the error of its callback. */
export const isMistake = (error: unknown): boolean =>
  chainOf(error).some((link) => mistakes.has(link as object));
