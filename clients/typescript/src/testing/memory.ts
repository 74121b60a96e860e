import { fromWire, invalid } from "../common/errors.js";
import { hasEnded, type JobInfo, type Question } from "../common/info.js";
import { parseJSON, toJSON } from "../common/payload.js";
import {
  isFinal,
  type Answer,
  type Call,
  type Change,
  type Failure,
  type StepsPage,
  requestItemsMax,
  stepsMax,
  valueBytesMax,
  waitInTurn,
  type Notes,
  type Page,
  type Patch,
  type Spawn,
  type Step,
  type Store,
  type Wait,
  type WireChild,
  type Write,
} from "../workflows/store.js";
import { parkedPrefix } from "../workflows/sends.js";
import { MemoryStream, type WireChunk } from "./stream.js";

type Outcome = Pick<JobInfo, "state" | "error"> & { job: string; result?: string; endedAt: number };

/** The functions through which a MemoryStore uses the test's in-memory broker. */
export interface Surroundings {
  /** Returns the number of the job's ancestors. */
  depth(): number;
  /** Returns the test's virtual time in milliseconds. It jumps when a wait is skipped. */
  now(): number;
  /** Throws if max_started forbids a child of the job in this queue. */
  checkChild(queue: string): void;
  adopt(child: string, set: string, index: number, sharesStream: boolean): void;
  outcomeOf(child: string): Outcome;
  cancel(child: string): void;
  maxAttempts(): number;
  /**
   * Advances and returns a logical clock, which orders signals, deadlines and the ends of children.
   */
  tick(): number;
}

interface Signal {
  name: string;
  json: string;
  id: string | undefined;
  sentAt: number;
  isSetAside?: boolean;
  /**
   * Whether the signal answers a question by its id. Only the question that was open when the
   * signal arrived can consume it.
   */
  isAnswer?: boolean;
  /** Whether the signal came with a publish. */
  isJoined?: boolean;
}

interface Kept extends Omit<Step, "value" | "children" | "until"> {
  json?: string;
  /** The names of the signals that this wait or `first` waits for. */
  signals?: string[];
  sets?: string[];
  taken?: Signal;
  /** For a question, the value of the logical clock `tick` when it was asked. */
  askedAt?: number;
  /**
   * The value of the logical clock `tick` when the wait's deadline passed or its question closed.
   * Later signals do not count for this wait.
   */
  dueAt?: number;
  /**
   * Whether the worker must validate a signal first, so that its arrival alone does not end the
   * wait.
   */
  check?: boolean;
  until?: number;
  jobs?: string[];
  /**
   * The children's outcomes as returned to the handler. Retrying a child later does not change
   * them.
   */
  told?: WireChild[];
}

const bytesMax = 32 << 20;
const signalsMax = 1024;
const signalBytesMax = 4 << 20;
/**
 * The limit on the total size of waiting signals larger than `valueBytesMax`. It is separate so
 * that they leave room for small signals.
 */
const largeSignalBytesMax = 16 << 20;
const statusesMax = 256;
const patchesMax = 256;
const depthMax = 16;

const beyondLimit = (what: string): Error =>
  fromWire({
    name: "QUOTA_EXCEEDED",
    reason: "workflow_limit",
    message: `a workflow may have ${what}`,
  });

export const refusal = (message: string, reason?: string): Error =>
  fromWire({ name: "GROUP_EXISTS_MISMATCH", reason, message });

const ownCall = ({ name, kind }: Kept): Call => ({
  name,
  call: kind === "step" ? "step" : kind === "set" ? "result" : "wait",
});

/** A page of steps has only the start of a longer status value. */
const listedStatusBytesMax = 256;

const bytesOf = (all: { json?: string }[]): number =>
  all.reduce((sum, { json = "" }) => sum + Buffer.byteLength(json), 0);

/** Stores one workflow's state in memory for a test, and follows the same rules as the broker. */
export class MemoryStore implements Store {
  /** The waits in which the job was last suspended. A restart clears them. */
  awaited: Kept[] = [];
  restarts = 0;
  /** The number of consecutive runs that have diverged. */
  holds = 0;
  /** The job's arguments as JSON, from the last restart that passed new ones. */
  value: string | undefined;
  /**
   * The failures of steps in this run, by name. They count against the step's attempts instead
   * of the job's.
   */
  readonly counted = new Map<string, Failure>();
  readonly stream = new MemoryStream();
  readonly #test: Surroundings;
  readonly #steps = new Map<string, Kept>();
  readonly #statuses = new Map<string, { version: number; json: string; time: string }>();
  readonly #patches = new Map<string, Patch>();
  #place: Call[] = [];
  #lastOrder = 0;
  #lastStamp = 0;
  #hasForgotten = false;
  readonly #signalIds = new Set<string>();
  /** The signals that no wait has consumed, oldest first. */
  #signals: Signal[] = [];
  #restartsForSignals = false;
  /** When an ack last restarted the workflow, as a value of the logical clock `tick`. */
  #restartedAt = 0;
  readonly #forgottenChildren: string[] = [];
  /**
   * The name of the step or set of children whose saved failure the handler did not catch. A plain
   * retry would fail the same way.
   */
  #givenUp: string | undefined;

  constructor(test: Surroundings) {
    this.#test = test;
  }

  /**
   * Whether the job has any workflow state. Even a signal that is waiting makes a job a workflow.
   */
  get hasBegun(): boolean {
    const saved = this.#steps.size + this.#statuses.size + this.#patches.size;
    return saved + this.#signals.length + this.restarts > 0;
  }

  get untakenSignals(): number {
    return this.#signals.length;
  }

  /** The name of an awaited question that was answered before it was asked. */
  get earlyAnswer(): string | undefined {
    const unasked = this.#signals.filter((signal) => !signal.isAnswer && this.#isUnasked(signal));
    return this.awaited.find(({ name }) => unasked.some((signal) => signal.name === name))?.name;
  }

  /** The counts of the children that the suspended job is waiting for. */
  get awaitedChildren(): Step["children"] {
    const sets = this.awaited.filter(({ kind }) => kind === "set");
    return sets.length > 0 ? this.#count(sets) : undefined;
  }

  /** Reports whether the status `key` has a value. An empty "questions" status does not count. */
  hasStatus(key: string): boolean {
    const json = this.#statuses.get(key)?.json;
    return json !== undefined && !(key === "questions" && json === "{}");
  }

  failuresOf(step: string): number {
    return this.#steps.get(step)?.failures ?? 0;
  }

  statuses(): Map<string, unknown> {
    return new Map([...this.#statuses].map(([key, { json }]) => [key, parseJSON(json)]));
  }

  /** Returns the values of the saved steps and of the consumed signals, by name. */
  values(): Record<string, unknown> {
    return Object.fromEntries(
      [...this.#steps].flatMap(([name, { json }]) =>
        json === undefined ? [] : [[name, parseJSON(json)]],
      ),
    );
  }

  /** Returns the ids of the children whose outcomes have not been returned to the handler. */
  openChildren(): string[] {
    return [...this.#steps.values()].flatMap(({ jobs = [], told }) => (told ? [] : jobs));
  }

  allChildren(): string[] {
    return [...this.#steps.values()].flatMap(({ jobs = [] }) => jobs);
  }

  /**
   * Prepares the workflow's state for a retry of its dead job. Throws if the retry is not allowed.
   */
  retry(skipFailed: boolean, fromStep: string | undefined): void {
    if (fromStep !== undefined) this.#forgetFrom(fromStep);
    if (this.#givenUp) {
      const message = `the failure of "${this.#givenUp}" is saved, so a retry would end the same way`;
      throw refusal(`${message}: pass fromStep (--from-step)`, "failure_saved");
    }
    this.stream.voidOpen();
    for (const step of this.#steps.values()) {
      if (step.kind === "step" && !isFinal(step) && step.state !== "begun")
        Object.assign(step, { state: "retrying", failures: 0 });
      if (step.state === "failed" && skipFailed) this.#decideSet(step, true);
    }
  }

  #forgetFrom(name: string): void {
    const at = [...this.#steps.keys()].indexOf(name);
    if (at < 0) throw refusal(`the job has no step "${name}"`);
    const forgotten = [...this.#steps.values()].slice(at);
    if (forgotten.some((step) => this.#endOf(step) === Infinity)) {
      throw refusal(`children of the steps from "${name}" on have not ended`);
    }
    this.#hasForgotten = true;
    this.#forgottenChildren.push(...forgotten.flatMap(({ jobs = [] }) => jobs));
    for (const step of forgotten) this.#steps.delete(step.name);
    this.#signals.push(...forgotten.slice(1).flatMap(({ taken }) => taken ?? []));
    this.#signals.sort((a, b) => a.sentAt - b.sentAt);
    for (const status of this.#statuses.values()) status.version = 0;
    for (const patch of this.#patches.values()) patch.waived = true;
    const newest = [...this.#steps.values()].at(-1);
    this.stream.voidFrom(newest?.name ?? "", (step) => !this.#steps.has(step));
    this.#place = newest
      ? [newest.jobs ? { name: newest.name, call: "start" } : ownCall(newest)]
      : [];
    this.#givenUp = undefined;
  }

  openQuestions(): Question[] {
    return [...this.#steps.values()]
      .filter((step) => step.question && !this.#isReady(step))
      .map(({ askedAt, name, facts }) => ({
        id: `q_${askedAt}`,
        name,
        subject: structuredClone(facts?.subject ?? null),
      }));
  }

  /**
   * Delivers a signal to the workflow. Returns false if it is a duplicate, as detected by its `id`.
   */
  signal(name: string, json: string, id: string | undefined, via?: "answer" | "publish"): boolean {
    const [isAnswer, isJoined] = [via === "answer", via === "publish"];
    this.noteDeadlines();
    if (id && this.#signals.some((signal) => signal.id === id && this.#isUnasked(signal))) {
      const message = "the signal with this id came while its question was not open";
      throw refusal(`${message}: answer with a new id`, "question_closed");
    }
    if (id && this.#signalIds.has(id)) return false;
    const asked = this.#steps.get(name);
    const wants = (step: Kept) => !isFinal(step) && step.signals?.includes(name);
    if (asked?.question && ![...this.#steps.values()].some(wants)) {
      throw refusal(
        `the question "${name}" is closed, so this answer does not count`,
        "question_closed",
      );
    }
    const signals = [
      ...this.#signals,
      { name, json, id, isAnswer, isJoined, sentAt: this.#test.tick() },
    ];
    const largeBytes = bytesOf(signals.filter((signal) => bytesOf([signal]) > valueBytesMax));
    if (largeBytes > largeSignalBytesMax) {
      throw beyondLimit(`${largeSignalBytesMax} bytes of large waiting signals`);
    }
    if (signals.length > signalsMax || bytesOf(signals) - largeBytes > signalBytesMax) {
      throw beyondLimit(`${signalsMax} waiting signals, of ${signalBytesMax} bytes in all`);
    }
    if (id) this.#signalIds.add(id);
    this.#signals = signals;
    // If a wait needs no validation of this signal, end it now. It gets its `order` (completion
    // sequence number) only when a run asks for its outcome.
    const open = [...this.#steps.values()].find(
      (step) =>
        step.signal === name && step.state === "waiting" && !step.check && !this.#isDue(step),
    );
    if (open && !isAnswer) {
      this.#decideRace(open, {});
      open.ended = this.#stamp();
    }
    return true;
  }

  /**
   * Records which deadlines have passed, so that they win over signals and children that come
   * later.
   */
  noteDeadlines(): void {
    const due = [...this.#steps.values()].filter((step) => !step.dueAt && this.#isDue(step));
    for (const step of due.toSorted((a, b) => a.until! - b.until!)) step.dueAt = this.#test.tick();
  }

  /** Reports whether any of the waits that suspended the job is over. */
  wakes(): boolean {
    return this.awaited.some((step) => this.#isReady(step));
  }

  /** Reports whether a publish has sent `signal`, and the last wait for it has timed out. */
  #cameTooLate({ name, isJoined, isSetAside, sentAt }: Signal): boolean {
    const waits = [...this.#steps.values()].filter((step) => step.signals?.includes(name));
    const last = waits.at(-1);
    if (!isJoined || isSetAside || last?.state !== "timed_out" || last.question) return false;
    const tookIt = waits.some(({ taken }) => taken?.name === name);
    return sentAt > this.#restartedAt && (last.kind !== "first" || tookIt);
  }

  /**
   * Returns the state of the set `name`, if `isWanted` accepts one of its children. A set that a
   * retry from a step has discarded counts as caught.
   */
  stateOfSet(name: string, isWanted: (child: string) => boolean): string | undefined {
    if (this.#forgottenChildren.some(isWanted)) return "caught";
    const set = this.#steps.get(name);
    return set?.jobs?.some(isWanted) ? set.state : undefined;
  }

  /**
   * Restarts the workflow when its job is acknowledged, if it has signals left to handle. Reports
   * whether it restarted.
   */
  restartsAtAck(): boolean {
    const left = this.#signals.filter((signal) => !this.#isUnasked(signal));
    // Restart only if a signal was consumed. Otherwise unwanted signals would restart it forever.
    const wantsAll =
      this.#restartsForSignals && [...this.#steps.values()].some(({ taken }) => taken);
    if (!left.some((signal) => wantsAll || this.#cameTooLate(signal))) return false;
    this.#restartedAt = this.#test.tick();
    this.#restart(undefined);
    return true;
  }

  async steps(): Promise<StepsPage> {
    this.noteDeadlines();
    return {
      items: [...this.#steps.values()].map((step) => {
        return Object.assign(this.#show(step), { arrival: this.#arrivalOf(step) });
      }),
      status: [...this.#statuses].map(([key, { version, json, time }]) => ({
        key,
        time,
        version,
        ...(bytesOf([{ json }]) > listedStatusBytesMax && !key.startsWith(parkedPrefix)
          ? { preview: `${json.slice(0, listedStatusBytesMax)}…` }
          : { value: parseJSON(json) }),
      })),
      signals: this.#signals.map((signal) => ({
        name: signal.name,
        set_aside: signal.isSetAside,
        unasked: this.#isUnasked(signal),
        arrival: signal.sentAt,
      })),
      has_forgotten: this.#hasForgotten,
      restarts: this.restarts,
      arguments: this.value,
      place: { calls: this.#place },
      holds: this.holds,
      patches: [...this.#patches.values()],
    };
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

  async begin(_receipt: string, name: string, { facts }: Notes): Promise<Answer> {
    if (!this.#steps.has(name)) {
      this.#moveTo(ownCall(this.#keep({ name, kind: "step", state: "begun", facts })));
    }
    return {};
  }

  async save(_receipt: string, name: string, json: string, notes: Notes): Promise<Answer> {
    if (bytesOf([...this.#steps.values(), { json }]) > bytesMax) {
      throw beyondLimit(`${bytesMax} bytes of values`);
    }
    const step = { name, kind: "step", state: "done", json, facts: notes.facts } as const;
    const kept = Object.assign(this.#keep(step), step, { duration_ms: notes.duration_ms });
    this.stream.keepStep(name);
    return { order: this.#end(kept) };
  }

  async write({ receipt }: Write, chunks: string[]): Promise<Answer> {
    for (const chunk of chunks) this.stream.write(receipt, parseJSON(chunk) as WireChunk);
    return {};
  }

  async spawn(
    _receipt: string,
    { name, queue, children, mark, seal, facts, stream = false }: Spawn,
  ): Promise<Answer> {
    if (this.#test.depth() === depthMax) throw beyondLimit(`${depthMax} levels of children`);
    if (children.length > 0) this.#test.checkChild(queue);
    const set = this.#keep({ name, kind: "set", state: "spawning", jobs: [], facts });
    const jobs = set.jobs!;
    for (const { record } of children) {
      if (!record) {
        throw invalid(`the task of "${name}" belongs to another app than the one under test`);
      }
      const child = record();
      this.#test.adopt(child, name, jobs.length, stream);
      jobs.push(child);
    }
    Object.assign(set, { mark, marked: jobs.length, state: seal ? "waiting" : "spawning" });
    this.#moveTo({ name, call: "start" });
    if (seal) set.start_order = ++this.#lastOrder;
    return { order: set.start_order };
  }

  async change(_receipt: string, change: Change): Promise<Answer> {
    switch (change.action) {
      case "wait":
        return this.#wait(change);
      case "suspend":
        return this.#suspend(change.steps);
      case "fail":
        return { step: this.#fail(change) };
      case "catch":
        return { step: this.#catch(this.#steps.get(change.name)!) };
      case "meter":
      case "refund":
      case "cost":
        return {};
      case "give_up":
        this.#givenUp = change.name;
        return {};
      case "cancel":
        return this.#cancel(this.#steps.get(change.name)!);
      case "patch":
        return { patch: this.#patch(change) };
      case "status":
        this.#setStatus(change.name, change.version, toJSON(change.value));
        return {};
      case "restart":
        if (!change.for_signals) return this.#restart(change.value);
        this.#restartsForSignals = true;
        return {};
    }
  }

  waitInOrder(receipt: string, waits: Wait[]): Promise<Answer[]> {
    return waitInTurn(this, receipt, waits);
  }

  /**
   * Returns a timestamp that is later than all earlier ones, as for writes to a real broker's disk.
   */
  #stamp(): string {
    this.#lastStamp = Math.max(this.#lastStamp + 1, Date.now());
    return new Date(this.#lastStamp).toISOString();
  }

  #moveTo(...calls: Call[]): void {
    const isCatch = calls.some(({ name }) => this.#steps.get(name)?.state === "caught");
    if (!isCatch || toJSON(calls) !== toJSON(this.#place)) this.stream.onPlace(calls);
    this.#place = calls;
    this.holds = 0;
  }

  /**
   * Records that a step, a wait or a set of children has ended, which makes it the point that a
   * replay must reach. Assigns it the next `order` (completion sequence number), and returns that
   * number.
   */
  #end(step: Kept): number {
    this.#moveTo(ownCall(step));
    step.order = ++this.#lastOrder;
    step.ended = this.#stamp();
    return step.order;
  }

  #cancel(set: Kept): Answer {
    this.#test.cancel(set.jobs![0]!);
    this.#moveTo({ name: set.name, call: "cancel" });
    Object.assign(set, { cancelled: true, cancel_order: ++this.#lastOrder });
    return { order: set.cancel_order };
  }

  #patch({ name, value, waived = false }: Patch): Patch {
    if (!this.#patches.has(name)) {
      if (this.#patches.size === patchesMax) throw beyondLimit(`${patchesMax} patches`);
      this.#patches.set(name, { name, value, waived });
    }
    return this.#patches.get(name)!;
  }

  #fail(failure: Failure): Step {
    const { name, error, last, facts, attempts = this.#test.maxAttempts() } = failure;
    const step = this.#keep({ name, kind: "step", state: "retrying" });
    if (this.counted.has(name)) return this.#show(step); // count one failure per delivery
    Object.assign(step, { state: "retrying", error, facts });
    step.failures = (step.failures ?? 0) + 1;
    if (last || (attempts > 0 && step.failures >= attempts)) step.state = "failed";
    this.counted.set(name, failure);
    this.#end(step);
    return this.#show(step);
  }

  #catch(step: Kept): Step {
    // Recompute the outcome of a set of children, because the handler itself may have retried a
    // child.
    if (step.jobs) this.#decideSet(step, false);
    if (step.state === "failed") {
      Object.assign(step, { state: "caught", told: this.#outcomes(step) });
      this.stream.voidStep(step.name);
      this.#end(step);
    }
    this.counted.delete(step.name);
    return this.#show(step);
  }

  #setStatus(key: string, version: number, json: string): void {
    if (!this.#statuses.has(key) && this.#statuses.size === statusesMax) {
      // Make room by evicting a key with version 0, which is left over from before a restart.
      const stale = [...this.#statuses].find(([, status]) => status.version === 0);
      if (!stale) throw beyondLimit(`${statusesMax} keys of status`);
      this.#statuses.delete(stale[0]);
    }
    this.#statuses.set(key, { version, json, time: this.#stamp() });
    this.stream.onStatus(key, parseJSON(json));
  }

  #restart(value: string | undefined): Answer {
    this.value = value ?? this.value;
    this.restarts++;
    this.stream.onRestart();
    this.awaited = [];
    this.#signals = this.#signals.filter((signal) => !signal.isAnswer && !this.#isUnasked(signal));
    this.#hasForgotten = false;
    this.#steps.clear();
    this.#patches.clear();
    this.#moveTo();
    this.#restartsForSignals = false;
    for (const status of this.#statuses.values()) status.version = 0;
    return { suspended: true };
  }

  #wait(wait: Wait): Answer {
    const { name, kind, signal, signals = signal ? [signal] : [], sets, timeout } = wait;
    const until = timeout ? this.#test.now() + Number.parseInt(timeout) : wait.until?.getTime();
    if (!this.#steps.has(name)) this.#moveTo({ name, call: "wait" });
    const { facts, question } = wait;
    const asked = question && { question, askedAt: this.#test.tick() };
    const step = this.#keep({
      name,
      kind,
      signal,
      signals,
      sets,
      state: "waiting",
      until,
      facts,
      ...asked,
    });
    if (isFinal(step)) {
      step.order ??= ++this.#lastOrder;
      return { step: this.#show(step), order: step.order };
    }
    step.check = wait.check;
    if (kind === "set") {
      this.#decideSet(step, wait.allow_failures ?? false);
    } else {
      const offer = this.#decideRace(step, wait);
      if (offer) return { step: offer };
    }
    const order = isFinal(step) ? this.#end(step) : undefined;
    if (step.state !== "waiting" || wait.hold) return { step: this.#show(step), order };
    this.awaited = [step];
    this.#moveTo(ownCall(step));
    return { suspended: true };
  }

  #suspend(names: string[]): Answer {
    this.awaited = names.map((name) => this.#steps.get(name)!);
    const ready = this.awaited.filter((step) => this.#isReady(step)).map(({ name }) => name);
    if (ready.length > 0) return { ready };
    this.#moveTo(...this.awaited.map(ownCall));
    return { suspended: true };
  }

  /** Stores `step` unless a step with its name exists, and returns the stored step. */
  #keep(step: Kept): Kept {
    if (!this.#steps.has(step.name)) {
      if (this.#steps.size === stepsMax) throw beyondLimit(`${stepsMax} steps, sets and waits`);
      this.#steps.set(step.name, { ...step, time: this.#stamp() });
    }
    return this.#steps.get(step.name)!;
  }

  #isReady(step: Kept): boolean {
    if (step.jobs) return this.#endOf(step) < Infinity;
    if (isFinal(step)) return true;
    const hasSignal = this.#signalsFor(step).some(({ isSetAside }) => !isSetAside);
    return hasSignal || this.#firstEnded(step) !== undefined || this.#isDue(step);
  }

  #decideSet(set: Kept, allowFailures: boolean): void {
    set.state = "waiting";
    if (!this.#isReady(set)) return;
    const outcomes = this.#outcomes(set);
    if (allowFailures || outcomes.every(({ state }) => state === "done")) set.told = outcomes;
    set.state = set.told ? "done" : "failed";
  }

  /**
   * Ends a wait with whichever came first: a signal, a child's end or the deadline. If the worker
   * must validate the signal first, it leaves the wait open, and returns a step with the signal's
   * value and its number in `offer`.
   */
  #decideRace(
    step: Kept,
    { check, offer = 0, set_aside: setsAside }: Partial<Wait>,
  ): Step | undefined {
    const signals = this.#signalsFor(step).filter(({ sentAt }) => sentAt >= offer);
    if (setsAside && signals[0]?.sentAt === offer) signals.shift()!.isSetAside = true;
    const [signal] = signals;
    const set = this.#firstEnded(step);
    if (signal && (!set || signal.sentAt < this.#endOf(set))) {
      const won = { json: signal.json, winner: { kind: "signal", name: signal.name } } as const;
      if (check && signal.sentAt !== offer)
        return this.#show({ ...step, ...won, offer: signal.sentAt });
      this.#signals = this.#signals.filter((other) => other !== signal);
      Object.assign(step, won, { state: "done", taken: signal });
    } else if (set) {
      Object.assign(step, { state: "done", winner: { kind: "set", name: set.name } });
    } else if (this.#isDue(step)) {
      step.state = step.kind === "wait" ? "done" : "timed_out";
    }
    // Close the question. Signals that arrive from now on are left for a later wait.
    if (step.question && step.state === "done") step.dueAt = this.#test.tick();
    if (step.question && step.state === "timed_out") step.dueAt ??= this.#test.tick();
    return undefined;
  }

  #signalsFor({ signals = [], askedAt = 0, dueAt = Infinity, question }: Kept): Signal[] {
    return this.#signals
      .filter((signal) => question || !(signal.isAnswer || this.#isUnasked(signal)))
      .filter(({ name, sentAt }) => signals.includes(name) && sentAt > askedAt && sentAt < dueAt);
  }

  #isUnasked({ name, sentAt }: Signal): boolean {
    const step = this.#steps.get(name);
    return step?.askedAt !== undefined && sentAt < (isFinal(step) ? step.dueAt! : step.askedAt);
  }

  #isDue({ until = Infinity }: Kept): boolean {
    return until <= this.#test.now();
  }

  #firstEnded({ sets = [], dueAt = Infinity }: Kept): Kept | undefined {
    return sets
      .map((name) => this.#steps.get(name)!)
      .filter((set) => this.#endOf(set) < dueAt)
      .toSorted((a, b) => this.#endOf(a) - this.#endOf(b))[0];
  }

  /**
   * Returns the logical time at which the set's last child ended, or Infinity if one is unfinished.
   */
  #endOf({ jobs = [] }: Kept): number {
    let last = 0;
    // Begin with the last child. It is the likeliest to be unfinished, which ends the loop.
    for (let index = jobs.length - 1; index >= 0 && last < Infinity; index--) {
      const child = this.#test.outcomeOf(jobs[index]!);
      last = Math.max(last, hasEnded(child) ? child.endedAt : Infinity);
    }
    return last;
  }

  #arrivalOf(step: Kept): number | undefined {
    if (!step.jobs) return step.order ? undefined : (step.taken?.sentAt ?? step.dueAt);
    const end = step.state === "spawning" ? Infinity : this.#endOf(step);
    return end < Infinity ? end || 1 : undefined;
  }

  #outcomes({ told, jobs = [] }: Kept): WireChild[] {
    return told ?? jobs.map((job, index) => ({ index, ...this.#test.outcomeOf(job) }));
  }

  #count(sets: Kept[]): Step["children"] {
    const states = sets.flatMap((set) => this.#outcomes(set)).map(({ state }) => state);
    const count = (...wanted: string[]) => states.filter((state) => wanted.includes(state)).length;
    return { spawned: states.length, done: count("done"), failed: count("dead", "cancelled") };
  }

  #show(step: Kept): Step {
    // The replay compares `until` with the real time, but a test's time jumps. So report a passed
    // deadline as the step's creation time, and omit a future one.
    const until = this.#isDue(step) ? step.time : undefined;
    return { ...step, until, value: parseJSON(step.json ?? "null"), children: this.#count([step]) };
  }
}
