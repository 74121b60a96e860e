import { invalid } from "./errors.js";
import { Log, printable, type Logger } from "./log.js";

/** Something that would go wrong without an error. Its texts name types and keys, but no value. */
export interface Finding {
  /** Such as `argument order`, `result` or `step "charge"`. */
  place: string;
  /** Within the value at that place, such as `.lines[2]`. */
  path?: string;
  /** Each variant of a place gets a warning of its own. It is not printed. */
  variant?: string;
  problem: string;
  cure: string;
}

const placesMax = 1024;

/** Tells a program of findings: a strict task refuses, and any other warns once for each place. */
export class Strictness {
  readonly isStrict: boolean;
  /** The rule `awaitQuestions`. Without it, the status "questions" may be the application's own. */
  awaitsQuestions = false;
  /** The rule `stableValues`. Without it, a dropped result is only a warning. */
  requiresResults = false;
  readonly #subject: string;
  readonly #logger: () => Logger | undefined;
  readonly #warned = new Set<string>();
  readonly #lookedAt = new Set<string>();

  /** `subject` is, for example, `task bill`. A framework may set the logger later. */
  constructor(subject: string, isStrict = false, logger: () => Logger | undefined = () => console) {
    if (typeof isStrict !== "boolean") {
      throw invalid(`strict must be true or false, not ${JSON.stringify(isStrict)}`);
    }
    this.isStrict = isStrict;
    this.#subject = subject;
    this.#logger = logger;
  }

  /** Throws an InvalidError, or warns. */
  tell(finding: Finding): void {
    if (this.isStrict) throw invalid(this.describe(finding));
    this.warn({ ...finding, cure: `${finding.cure} (a strict task refuses this)` });
  }

  /** For what even a strict task cannot refuse, such as a value that is already stored. */
  warn(finding: Finding): void {
    // The numbered steps and signals of a loop are one place.
    const place =
      finding.place.replace(/".*"/, (name) => name.replace(/\d+/g, "")) + (finding.variant ?? "");
    if (this.#warned.has(place) || this.#warned.size === placesMax) return;
    this.#warned.add(place);
    new Log(this.#logger() ?? console, this.#subject).warn(textOf(finding));
  }

  /** Reports whether a check that costs a request is still to be made. */
  isFirstLook(place: string): boolean {
    if (this.#lookedAt.has(place) || this.#lookedAt.size === placesMax) return false;
    this.#lookedAt.add(place);
    return true;
  }

  describe(finding: Finding): string {
    return printable(`${this.#subject}: ${textOf(finding)}`);
  }
}

function textOf({ place, path = "", problem, cure }: Finding): string {
  return `${place}${path}: ${problem}: ${cure}`;
}

/** Calling a generator function runs none of its code, and that looks like a success. */
export function warnOfGenerator(strictness: Strictness, handler: unknown): void {
  // Unlike util.types, the tag also recognizes a bound function.
  const tag = Object.prototype.toString.call(handler);
  if (!tag.endsWith("GeneratorFunction]")) return;
  strictness.warn({
    place: "its handler",
    problem: "it is a generator function, so its code never runs and each job counts as done",
    cure: "use an async function, and call job.write in place of yield",
  });
}
