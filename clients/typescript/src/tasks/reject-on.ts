import { isAsyncFunction } from "node:util/types";
import { Decline, RetryLater, Suspended, withMembers } from "../common/control.js";
import { invalid, UnavailableError } from "../common/errors.js";
import { describe } from "../common/log.js";
import { warnOnce } from "../common/options.js";

type ErrorClass = abstract new (...args: never[]) => unknown;
type Predicate = (error: unknown) => boolean;

export type RejectOn = ErrorClass | readonly ErrorClass[] | Predicate;

// A broad rule such as [Error] must not turn a wait, a deploy or an outage into a dead job.
const neverRejected = [Suspended, RetryLater, Decline, UnavailableError];

/** Returns the test of whether an error makes a job dead at once. */
export function compileRejectOn(rule: RejectOn = []): Predicate {
  const predicates = [rule].flat().map(toPredicate);
  const matches = (error: unknown) =>
    !neverRejected.some((type) => error instanceof type) && predicates.some((test) => test(error));
  return (error) => {
    try {
      return withMembers(error).some(matches);
    } catch (failure) {
      warnOnce(`rejectOn has failed, so the job is retried: ${describe(failure)}`);
      return false;
    }
  };
}

function toPredicate(rule: ErrorClass | Predicate): Predicate {
  if (typeof rule !== "function" || isAsyncFunction(rule)) {
    throw invalid("rejectOn takes classes of errors, or a function that is not async");
  }
  // Error and its older subclasses can be called without `new`, and would then match everything.
  const isClass = /^class\b/.test(String(rule)) || "message" in (rule.prototype ?? {});
  return isClass ? (error) => error instanceof rule : (rule as Predicate);
}
