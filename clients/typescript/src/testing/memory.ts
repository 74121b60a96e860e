import { fromWire, invalid } from "../common/errors.js";
import { hasEnded, type JobInfo } from "../common/info.js";
import { parseJSON } from "../common/payload.js";
import {
  requestItemsMax,
  stepsMax,
  type Page,
  type Spawn,
  type Step,
  type Store,
  type Wait,
  type WireChild,
} from "../workflows/store.js";

type Outcome = Pick<JobInfo, "state" | "error"> & { result?: string };

/** What a MemoryStore needs of its test. */
export interface Surroundings {
  /** The levels of parents above the job. */
  depth(): number;
  /** In milliseconds. It jumps when a wait is skipped. */
  now(): number;
  adopt(child: string, set: string, index: number): void;
  outcomeOf(child: string): Outcome;
}

interface Kept extends Omit<Step, "value" | "children"> {
  json?: string;
  signal?: string;
  until?: number;
  jobs?: string[];
  /** What the handler was told, which a later retry of a child does not change. */
  told?: WireChild[];
}

const bytesMax = 4 << 20;
const depthMax = 16;

const beyondLimit = (what: string): Error =>
  fromWire({
    name: "QUOTA_EXCEEDED",
    reason: "workflow_limit",
    message: `a workflow may have ${what}`,
  });

/** The state of one workflow in a test, by the broker's rules. */
export class MemoryStore implements Store {
  /** The step at which the job has last suspended. */
  waitsFor: Kept | undefined;
  readonly #test: Surroundings;
  readonly #steps = new Map<string, Kept>();
  readonly #signals: { signal: string; json: string }[] = [];
  readonly #signalIds = new Set<string>();
  #bytes = 0;

  constructor(test: Surroundings) {
    this.#test = test;
  }

  get size(): number {
    return this.#steps.size;
  }

  /** Of steps and of signals that were taken, by name. */
  values(): Record<string, unknown> {
    return Object.fromEntries(
      [...this.#steps].flatMap(([name, { json }]) =>
        json === undefined ? [] : [[name, parseJSON(json)]],
      ),
    );
  }

  /** Returns the children whose outcomes the handler has not been told. */
  openChildren(): string[] {
    return [...this.#steps.values()].flatMap(({ jobs = [], told }) => (told ? [] : jobs));
  }

  allChildren(): string[] {
    return [...this.#steps.values()].flatMap(({ jobs = [] }) => jobs);
  }

  skipFailed(): void {
    for (const step of this.#steps.values()) if (step.state === "failed") this.#decide(step, true);
  }

  /** Reports whether the signal is new. */
  signal(signal: string, json: string, id: string | undefined): boolean {
    if (id && this.#signalIds.has(id)) return false;
    this.#makeRoom(json);
    if (id) this.#signalIds.add(id);
    this.#signals.push({ signal, json });
    return true;
  }

  /** Reports whether the wait of a suspended job is over. */
  wakes(): boolean {
    return this.#decide(this.waitsFor!, false);
  }

  async steps(): Promise<Page<Step>> {
    return { items: [...this.#steps.values()].map((step) => this.#show(step)) };
  }

  async children(
    _job: string,
    { set, after = "0", state, max = requestItemsMax }: Parameters<Store["children"]>[1],
  ): Promise<Page<WireChild>> {
    const rest = this.#outcomes(this.#steps.get(set)!)
      .slice(Number(after))
      .filter((child) => !state || child.state !== "done");
    return { items: rest.slice(0, max), next: rest[max]?.index.toString() };
  }

  async hasParent(): Promise<boolean> {
    return this.#test.depth() > 0;
  }

  async save(_receipt: string, name: string, json: string): Promise<undefined> {
    this.#keep({ name, kind: "step", state: "done", json });
  }

  async spawn(_receipt: string, { name, children, mark, seal }: Spawn): Promise<void> {
    if (this.#test.depth() === depthMax) throw beyondLimit(`${depthMax} levels of children`);
    const set = this.#keep({ name, kind: "set", state: "spawning", jobs: [] });
    const jobs = set.jobs!;
    for (const { record } of children) {
      if (!record) {
        throw invalid(`the task of "${name}" belongs to another app than the one under test`);
      }
      const child = record();
      this.#test.adopt(child, name, jobs.length);
      jobs.push(child);
    }
    Object.assign(set, { mark, marked: jobs.length, state: seal ? "waiting" : "spawning" });
  }

  async wait(
    _receipt: string,
    { name, kind, signal, timeout, until, allow_failures: allowFailures = false }: Wait,
  ): Promise<Step | undefined> {
    const step = this.#keep({
      name,
      kind,
      signal,
      state: "waiting",
      until: timeout ? this.#test.now() + Number.parseInt(timeout) : until?.getTime(),
    });
    if (this.#decide(step, allowFailures)) return this.#show(step);
    this.waitsFor = step;
    return undefined;
  }

  /** The first write of a name wins. */
  #keep(step: Kept): Kept {
    if (!this.#steps.has(step.name)) {
      this.#makeRoom(step.json ?? "");
      this.#steps.set(step.name, step);
    }
    return this.#steps.get(step.name)!;
  }

  #makeRoom(json: string): void {
    const bytes = this.#bytes + Buffer.byteLength(json);
    if (this.#steps.size + this.#signals.length >= stepsMax) {
      throw beyondLimit(`${stepsMax} steps, sets and waiting signals`);
    }
    if (bytes > bytesMax) throw beyondLimit(`${bytesMax} bytes of values`);
    this.#bytes = bytes;
  }

  /** Records the outcome of a wait, and reports whether it has one. */
  #decide(step: Kept, allowFailures: boolean): boolean {
    if (step.jobs) {
      if (!step.jobs.every((job) => hasEnded(this.#test.outcomeOf(job)))) return false;
      const outcomes = this.#outcomes(step);
      if (allowFailures || outcomes.every(({ state }) => state === "done")) step.told = outcomes;
      step.state = step.told ? "done" : "failed";
      return true;
    }
    const at = this.#signals.findIndex(({ signal }) => signal === step.signal);
    if (at >= 0) {
      step.json = this.#signals.splice(at, 1)[0]!.json;
      step.state = "done";
    } else if (step.until !== undefined && step.until <= this.#test.now()) {
      step.state = step.signal ? "timed_out" : "done";
    }
    return step.state !== "waiting";
  }

  #outcomes({ told, jobs = [] }: Kept): WireChild[] {
    return told ?? jobs.map((job, index) => ({ index, job, ...this.#test.outcomeOf(job) }));
  }

  #show(step: Kept): Step {
    const states = this.#outcomes(step).map(({ state }) => state);
    const count = (...wanted: string[]) => states.filter((state) => wanted.includes(state)).length;
    return {
      ...step,
      value: parseJSON(step.json ?? "null"),
      children: { spawned: states.length, done: count("done"), failed: count("dead", "cancelled") },
    };
  }
}
