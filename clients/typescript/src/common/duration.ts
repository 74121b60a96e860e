import { inspect } from "node:util";
import { invalid } from "./errors.js";

/** Milliseconds, or text with units: `"500ms"`, `"90s"`, `"1h30m"`, `"7d"`. */
export type Duration = number | string;

const units: Record<string, number> = {
  ms: 1,
  s: 1000,
  m: 60_000,
  h: 3_600_000,
  d: 86_400_000,
  w: 604_800_000,
};
const term = /(\d+(?:\.\d+)?)(ms|[smhdw])/g;

/** Returns whole milliseconds. The default limit is that of Node's timers. */
export function millis(
  option: string,
  duration: Duration,
  min: Duration = 0,
  max: Duration = "24d",
): number {
  const ms = parse(duration);
  if (!(ms >= parse(min) && ms <= parse(max))) {
    throw invalid(
      `${option} must be from ${min} to ${max}, in milliseconds or as text such as "90s", ` +
        `not ${inspect(duration)}`,
    );
  }
  return Math.ceil(ms);
}

function parse(duration: Duration): number {
  if (typeof duration === "number") return duration;
  if (typeof duration !== "string" || duration === "" || duration.replace(term, "") !== "") {
    return NaN;
  }
  return [...duration.matchAll(term)].reduce(
    (sum, [, count, unit]) => sum + Number(count) * units[unit!]!,
    0,
  );
}
