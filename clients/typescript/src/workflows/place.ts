// The calls that earlier runs have recorded, and where the last of them stopped.
import { isFinal, type Call, type Saved, type Step } from "./store.js";

/** A call that an earlier run has recorded. */
export interface Recorded extends Call {
  key: string;
  /** Otherwise it is an open wait, or work that is still to be done. */
  isEnded: boolean;
  isPlace: boolean;
  /** Format 7 kept none, and a wait gets its own only when a run finds that it has ended. */
  order: number | undefined;
  /** When it ended, or else began. */
  time: string;
  step: Step;
}

export const keyOf = ({ name, call }: Call): string => `${call} ${name}`;

export function describeCall({ name, call }: Call): string {
  return call === "step" || call === "wait"
    ? `the ${call} "${name}"`
    : `the ${call} of the child "${name}"`;
}

const listedMax = 20;

/** Lists each name once, in the given order. */
export function listNames(calls: readonly Call[]): string {
  const names = [...new Set(calls.map(({ name }) => `"${name}"`))];
  const further = names.splice(listedMax).length;
  return names.join(", ") + (further > 0 ? ` and ${further} more` : "");
}

/** Under a new name, such a call would have its effect again. */
export const isRepeatable = ({ call, isEnded }: Recorded): boolean =>
  call === "start" || (isEnded && (call === "step" || call === "wait"));

/** Returns the recorded calls by their keys. */
export function listCalls({ steps, place }: Saved): Map<string, Recorded> {
  const calls = new Map<string, Recorded>();
  for (const step of steps.values()) {
    const { name, kind, time: began = "", ended = began } = step;
    const add = (call: Call["call"], isEnded: boolean, order: number | undefined, time: string) => {
      const key = keyOf({ name, call });
      calls.set(key, {
        key,
        name,
        call,
        isEnded,
        isPlace: false,
        order: isEnded ? order : undefined,
        time,
        step,
      });
    };
    if (kind !== "set") {
      add(kind === "step" ? "step" : "wait", isFinal(step), step.order, ended);
      continue;
    }
    add("start", step.state !== "spawning", step.start_order, began);
    if (step.cancelled) add("cancel", true, step.cancel_order, began);
    add("result", isFinal(step), step.order, ended);
  }
  for (const call of place ?? guessPlace([...calls.values()])) {
    const recorded = calls.get(keyOf(call));
    if (recorded) recorded.isPlace = true;
  }
  return calls;
}

/** Before format 8 the broker keeps no place. The newest call is near enough for a status. */
function guessPlace(calls: Recorded[]): Call[] {
  // A set does not say whether a run has asked for its result.
  const certain = calls.filter(({ call, isEnded }) => call !== "result" || isEnded);
  return certain.length > 0 ? [certain.reduce((a, b) => (a.time > b.time ? a : b))] : [];
}
