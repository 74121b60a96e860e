// The errors of a handler's code that no retry can fix. The rule `rejectMistakes` does not retry them.
import { invalid, InvalidError } from "./errors.js";
import { chainOf } from "./log.js";

const mistakes = new WeakSet<object>();

export function mistake(message: string): InvalidError {
  const error = invalid(message);
  mistakes.add(error);
  return error;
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
