import { inspect } from "node:util";
import { printable } from "../common/log.js";

export const faultKinds = [
  "crash",
  "stop",
  "timeout",
  "step timeout",
  "request lost",
  "response lost",
  "timer",
  "order",
] as const;

/** A kind of fault that a simulation can leave out. */
export type FaultKind = (typeof faultKinds)[number];

/** The fault that gives a subscriber an event again. It counts as a crash, which does that too. */
export const secondDelivery = "second delivery to";

/** The fault that makes a batch smaller. It counts as a change of the order. */
export const batchCut = (size: number): string => `batch of ${size} for`;

export const separator = "; ";
const textCharsMax = 120;

/** Returns the kind of a fault, or undefined for the name of an event. */
export function kindOf(what: string): FaultKind | undefined {
  if (what === "delay" || what.endsWith(" first") || /^batch of \d+ for$/.test(what))
    return "order";
  if (what === secondDelivery) return "crash";
  const single = what.replace(/^all (\w+)s lost$/, "$1 lost");
  return faultKinds.find((kind) => kind === single);
}

export function firstLine(text: unknown): string {
  const [line = ""] = String(text).split("\n");
  return line.length > textCharsMax ? `${line.slice(0, textCharsMax)}…` : line;
}

/**
 * One run of a scenario: the deviations from the happy path that it has to make, and what it has
 * met on its way. A deviation is a fault or an event at a point, such as "crash after charge #2".
 */
export class Plan {
  readonly text: string;
  /** The deviations that have not been reached. */
  rest: string;
  readonly points: string[] = [];
  /** The deviations that were possible after the last one. Each makes a longer plan. */
  readonly offers: string[] = [];
  readonly story: string[] = [];
  /** Only a run that someone will read keeps its story, because formatting is slow. */
  readonly #isTold: boolean;
  readonly #without: readonly (FaultKind | undefined)[];
  readonly #visits = new Map<string, number>();

  constructor(text: string, without: readonly FaultKind[], isTold: boolean) {
    this.text = text;
    this.rest = text;
    this.#without = without;
    this.#isTold = isTold;
  }

  /** Returns the name of this visit of a point. */
  visit(point: string): string {
    const count = (this.#visits.get(point) ?? 0) + 1;
    this.#visits.set(point, count);
    this.points.push(point);
    return count === 1 ? point : `${point} #${count}`;
  }

  /** Returns the choice that the plan makes at a visit, if it deviates there. */
  choose(visit: string, choices: string[]): string | undefined {
    for (const what of choices) {
      const deviation = `${what} ${visit}`;
      if (this.rest === deviation || this.rest.startsWith(deviation + separator)) {
        this.rest = this.rest.slice(deviation.length + separator.length);
        this.tell(() => deviation, "  ! ");
        return what;
      }
      if (!this.rest && !this.#without.includes(kindOf(what))) this.offers.push(deviation);
    }
    return undefined;
  }

  tell(line: () => string, margin = "    "): void {
    if (this.#isTold) this.story.push(margin + printable(line()));
  }
}

export function describeCall(name: string, args: unknown[]): string {
  const options = { depth: 1, breakLength: Infinity, compact: true, maxStringLength: 40 };
  return `${name}(${firstLine(args.map((value) => inspect(value, options)).join(", "))})`;
}
