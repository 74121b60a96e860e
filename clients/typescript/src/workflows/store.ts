import { randomUUID } from "node:crypto";
import { setImmediate as nextTurn } from "node:timers/promises";
import { needsFacts } from "../common/edition.js";
import {
  ConflictError,
  fromWire,
  invalid,
  InvalidError,
  MortarMQError,
  needsNewerBroker,
} from "../common/errors.js";
import { checkCall } from "../common/mistakes.js";
import type { WireJob } from "../common/info.js";
import { tellOfLoss } from "../common/losses.js";
import { refuseUnknown } from "../common/options.js";
import type { Path } from "../common/path.js";
import { toJSON, type Encoded, type WireRetries } from "../common/payload.js";
import type { Strictness } from "../common/strictness.js";
import {
  isForeign,
  queuePath,
  segment,
  type Call as Request,
  type Outcomes,
  type Transport,
} from "../transport/transport.js";

/** What is recorded under a name of a workflow. */
export interface Step {
  name: string;
  kind: "step" | "set" | "wait" | "signal" | "first";
  /** A failure is `caught` once it is saved for all later runs. */
  state: "begun" | "spawning" | "waiting" | "retrying" | "failed" | "caught" | "done" | "timed_out";
  value?: unknown;
  time?: string;
  ended?: string;
  /** It grows with each call of the workflow that ends. Of a set, it is that of its result. */
  order?: number;
  start_order?: number;
  cancel_order?: number;
  duration_ms?: number;
  error?: StepError;
  failures?: number;
  /** It changes when a failed child of the set is retried. */
  revision?: number;
  cancelled?: boolean;
  /** What a wait waits for, and until when. */
  signal?: string;
  until?: string;
  /** Of an open `first`: 64 bits in hex, which say what wakes the job. See `findUnheard`. */
  wake_mask?: string;
  winner?: { kind: "set" | "signal"; name: string };
  /** The number of a signal that the wait may take or set aside. */
  offer?: number;
  queue?: string;
  mark?: string;
  /** The children that the mark covers. */
  marked?: number;
  children?: { spawned: number; done: number; failed: number };
  /** The only child of a set that is done, if its result is short. */
  child?: WireChild;
  /** The wait takes only a signal that has arrived after its start. */
  question?: boolean;
  /** Only a page has them. */
  facts?: Facts;
}

/** What a run records about a call, for later runs to compare. The broker only stores it. */
export interface Facts {
  /** The highest order that had been returned to the handler when it made the call. */
  after?: number;
  /** The time since the start of that run. */
  elapsed_ms?: number;
  /** A timer or I/O outside steps came just before the call. */
  late?: true;
  /** The highest order at the start of that run. */
  resumed?: number;
  /** Another call was in flight, which a crash may have left without a record. */
  parallel?: true;
  /** The wait for the set begins as its start returns. */
  joins?: true;
  /** The task of a child. */
  fn?: string;
  /** A digest of the arguments. */
  args?: string;
  value?: ValueFacts;
  /** The step runs at most once. */
  once?: true;
  /** Its function was aborted, so it may have had its effect. */
  unknown?: true;
  /** What an adapter has saved of the step's error. */
  failure?: unknown;
  /** Of a question. */
  subject?: unknown;
  /** Lets the console offer Yes and No. */
  answer?: "bool";
  /** See Notebook. */
  notes?: Record<string, Facts | true>;
}

/** What a schema has made of a value. */
export interface ValueFacts {
  /** The field names of each object type, by its path. */
  fields: Record<string, string[]>;
  defaults: Default[];
}

export interface Default {
  path: Path;
  json: string;
  date?: true;
}

/** One call of a handler. A set has three. */
export interface Call {
  name: string;
  call: "step" | "start" | "result" | "cancel" | "wait";
}

export interface Patch {
  name: string;
  value: boolean;
  /** An operator has let the job go on since, so a run need not ask for it. */
  waived?: boolean;
}

/** What a request may say to a broker that keeps places. */
export interface Notes {
  checked?: true;
  facts?: Facts;
  duration_ms?: number;
}

export interface StepError {
  type: string;
  message: string;
}

/** A step whose failures the broker counts. */
export type RetriedStep = WireRetries & { name: string; facts?: Facts };

export type Failure = RetriedStep & { error: StepError; last?: boolean } & Notes;

export interface WireChild {
  index: number;
  /** It is missing once the child's queue was deleted or reset. */
  job?: string;
  state: string;
  result?: string;
  result_encoding?: "base64";
  result_withheld?: boolean;
  error?: string;
}

/** A child that has passed the schema and the middleware. */
export interface NewChild {
  queue: string;
  /** Its arguments. */
  json: string;
  /** As an item of a batch, in JSON. */
  item: string;
  /** Gives it to the test that stands in for the broker, and returns its id. */
  record?: () => string;
  /** Gets the parent, if the task belongs to an app that may use another cluster. */
  onParent?(parent: { transport: Transport; queue: string; job: string }): void;
}

export interface Spawn extends Notes {
  /** The id of the parent's job. */
  parent: string;
  name: string;
  queue: string;
  first: number;
  children: NewChild[];
  mark?: string;
  seal: boolean;
  /** The children write to their parent's stream. */
  stream?: boolean;
}

/** Numbers the chunks of a request, so that the broker recognizes a repeat. */
export interface Write {
  receipt: string;
  rerun?: number;
  first: number;
}

export interface Wait {
  name: string;
  kind: Exclude<Step["kind"], "step">;
  signal?: string;
  timeout?: string;
  until?: Date;
  allow_failures?: boolean;
  /** Until the run is this old, the broker may delay the wait for a set instead of suspending. */
  linger?: string;
  /** What a `first` waits for. */
  sets?: string[];
  signals?: string[];
  /** The job is not suspended, and gets a step that is still waiting. */
  hold?: boolean;
  /** The wait takes only a signal whose `offer` the worker has accepted. */
  check?: boolean;
  question?: true;
  facts?: Facts;
  offer?: number;
  set_aside?: boolean;
}

export interface Status {
  version: number;
  /** When it was stored. */
  time?: string;
  /** A page of steps has only short ones. */
  value?: unknown;
  /** The start of the JSON of a long value, in its place. */
  preview?: string;
}

export type Change =
  | ({ action: "wait" } & Wait)
  | ({ action: "fail" } & Failure)
  | ({ action: "status"; name: string } & Status)
  | ({ action: "restart"; for_signals?: true } & Partial<Encoded>)
  | { action: "catch" | "give_up" | "cancel"; name: string; revision?: number }
  | { action: "patch"; name: string; value: boolean; waived?: boolean }
  | { action: "cost"; cost: number }
  | { action: "meter"; hold?: true }
  | { action: "refund" }
  | { action: "suspend"; steps: string[] };

export interface Answer {
  step?: Step;
  /** Of the call that the request has ended. */
  order?: number;
  /** The answer that stays. */
  patch?: Patch;
  suspended?: true;
  /** The steps that keep a job from suspending, because their wait is over. */
  ready?: string[];
  /** The job's key or queue is in debt. */
  budget?: WireJob["budget"];
}

export interface Page<T> {
  items: T[];
  next?: string;
}

/** A signal that no wait has taken. */
export interface PendingSignal {
  name: string;
  set_aside?: boolean;
  /** It has arrived while its question was not open. */
  unasked?: boolean;
}

export interface StepsPage extends Page<Step> {
  /** Lets a later request leave out the calls that have ended by now. */
  cache_token?: string;
  /** The broker has confirmed the token of the request. */
  incremental?: boolean;
  failures?: Step[];
  begun?: Step[];
  has_forgotten?: boolean;
  status?: (Status & { key: string })[];
  signals?: PendingSignal[];
  restarts?: number;
  arguments?: string;
  arguments_encoding?: "base64";
  place?: { calls: Call[] };
  proceed?: boolean;
  holds?: number;
  has_chunks?: boolean;
  patches?: Patch[];
}

/** What earlier runs have left. */
export interface Saved {
  steps: Map<string, Step>;
  statuses: Map<string, Status>;
  /** The status `startKey`. It is not among the others, because no replay sets it. */
  start?: Status;
  signals: PendingSignal[];
  /** An earlier run, or a child that shares its stream, has written some. */
  hasChunks: boolean;
  /** A retry from a step has removed some. */
  hasForgotten: boolean;
  restarts: number;
  /** The job's value, if a restart has replaced it. */
  value?: Encoded;
  /** Where the last run stopped. A broker before format version 8 does not know. */
  place?: Call[];
  /** An operator lets the job go on under new code. */
  proceeds: boolean;
  /** How often in a row a run has diverged. */
  holds: number;
  patches: Patch[];
}

/** Keeps the state of workflows: a queue of a broker, or a test. Every call is safe to repeat. */
export interface Store {
  steps(job: string, after: string | undefined, cached?: string): Promise<StepsPage>;
  children(
    job: string,
    query: { set: string; after?: string; state?: "failed"; max?: number },
  ): Promise<Page<WireChild>>;
  hasParent(job: string): Promise<boolean>;
  /** Whether a queue is known to limit or share by key. Only a broker does either. */
  isKeyed?(queue: string): Promise<boolean>;
  /** Records that a step is about to run. */
  begin(receipt: string, name: string, notes: Notes): Promise<Answer>;
  /** The answer has the step if the name had a value already. */
  save(receipt: string, name: string, json: string, notes: Notes): Promise<Answer>;
  write(write: Write, chunks: string[]): Promise<Answer>;
  spawn(receipt: string, spawn: Spawn): Promise<Answer>;
  /** `log` is that of the run, for a change that may end it. */
  change(receipt: string, change: Change & Notes, log?: string): Promise<Answer>;
}

interface Save {
  item: string;
  resolve(answer: Answer): void;
  reject(error: unknown): void;
}

/** The status in which a task with `atMostOnce` records its start. */
export const startKey = "mortarmq.started";
export const stepsMax = 1024;
/** Of a status. Before format version 7, it is the limit of all values. */
export const valueBytesMax = 65_536;
/** Of a step's value, a result and a signal. Before format version 9, the broker allows less. */
export const largeValueBytesMax = 4 << 20;
export const chunkBytesMax = 1 << 20;
/** JSON.stringify escapes a surrogate only if it lacks its other half. */
const loneSurrogate = /(?<!\\)(?:\\\\)*\\ud[89a-f]/;
export const requestItemsMax = 1000;
/** A request then passes a proxy that takes 1 MiB. */
export const requestBytesMax = 1 << 19;
/** How long one call of a BrokerStore keeps trying. */
export const tryMillis = 10_000;
/** The same for a call that only decides about a warning. */
const adviceMillis = 2000;
const keyedSettings = ["fair", "max_rate_per_key", "max_running_per_key"];

export const isFinal = ({ state }: Pick<Step, "state">): boolean =>
  state === "done" || state === "timed_out" || state === "caught";

export async function readSaved(read: (after?: string) => Promise<StepsPage>): Promise<Saved> {
  const saved: Saved = {
    steps: new Map(),
    statuses: new Map(),
    signals: [],
    hasChunks: false,
    hasForgotten: false,
    restarts: 0,
    proceeds: false,
    holds: 0,
    patches: [],
  };
  let after: string | undefined;
  do {
    const page = await read(after);
    const { items, failures = [], begun = [], status = [], signals = [], restarts = 0 } = page;
    for (const step of [...begun, ...failures, ...items]) saved.steps.set(step.name, step);
    saved.hasForgotten ||= page.has_forgotten ?? false;
    for (const stored of status) saved.statuses.set(stored.key, stored);
    saved.signals.push(...signals);
    saved.restarts ||= restarts;
    if (page.arguments !== undefined) {
      saved.value = { value: page.arguments, value_encoding: page.arguments_encoding };
    }
    if (page.place) {
      saved.place = page.place.calls ?? [];
      saved.proceeds = page.proceed ?? false;
      saved.hasChunks = page.has_chunks ?? false;
      saved.holds = page.holds ?? 0;
      saved.patches = page.patches ?? [];
    }
    after = page.next;
  } while (after);
  saved.start = saved.statuses.get(startKey);
  saved.statuses.delete(startKey);
  return saved;
}

export function checkName(what: string, name: string): void {
  const isText = typeof name === "string" && /^[^\p{Cc}\p{Cs}]+$/u.test(name);
  if (!isText || (name.length > 255 / 3 && Buffer.byteLength(name) > 255)) {
    throw invalid(
      `the name of ${what} must be 1 to 255 bytes of text, not ${JSON.stringify(name)}`,
    );
  }
}

/** Returns the JSON of the value of a step, a signal, a status or a chunk. */
export function encodeValue(value: unknown, bytesMax = valueBytesMax): string {
  const json = toJSON(value ?? null);
  const size = Buffer.byteLength(json);
  if (size > bytesMax) {
    throw invalid(`the value has ${size} bytes of JSON, and at most ${bytesMax} are allowed`);
  }
  // The broker refuses it in these values.
  if (json.includes("\\ud") && loneSurrogate.test(json)) {
    throw invalid(
      "the value has half of a surrogate pair, as when slice cuts an emoji: " +
        "call toWellFormed() on the text",
    );
  }
  return json;
}

/** Returns the body of a signal. It always has an id, which makes a retry safe. */
export function encodeSignal(
  signal: string,
  value: unknown,
  options: { id?: string },
  strictness: Strictness,
): string {
  refuseUnknown("signal", options, { id: 1 });
  checkName("a signal", signal);
  const json = encodeValue(value, largeValueBytesMax);
  tellOfLoss(strictness, `signal "${signal}"`, value);
  return withField({ signal, id: options.id || randomUUID() }, "value", json);
}

/** Checks the arguments of a handle's `answer`, and returns the body of its request. */
export function encodeAnswer(question: string, value: unknown, strictness: Strictness): string {
  if (typeof question !== "string" || !question) {
    throw invalid("answer takes the id of one of the job's questions()");
  }
  const json = encodeValue(value, largeValueBytesMax);
  if (json === "null") throw invalid("an answer needs a value other than null");
  tellOfLoss(strictness, "an answer", value);
  return withField({ question, id: randomUUID() }, "value", json);
}

/** Writes an object, with one more field that is JSON already. */
const withField = (fields: object, name: string, json: string): string =>
  `${JSON.stringify(fields).slice(0, -1)},"${name}":${json}}`;

/** Saves the steps, or the chunks, of a queue's jobs. While one batch is under way, the next gathers. */
class Saves {
  readonly #post: (call: Request) => Promise<Outcomes<Answer>>;
  readonly #saves: Save[] = [];
  #isSaving = false;

  constructor(post: (call: Request) => Promise<Outcomes<Answer>>) {
    this.#post = post;
  }

  add(item: string): Promise<Answer> {
    return new Promise((resolve, reject) => {
      this.#saves.push({ item, resolve, reject });
      if (!this.#isSaving) void this.#saveAll();
    });
  }

  async #saveAll(): Promise<void> {
    this.#isSaving = true;
    // Jobs that were just answered get a turn to run their next step.
    for (await nextTurn(); this.#saves.length > 0; await nextTurn()) {
      let bytes = 0;
      const end = this.#saves.findIndex(
        ({ item }, i) =>
          i === requestItemsMax || (bytes += Buffer.byteLength(item)) > requestBytesMax,
      );
      await this.#saveBatch(this.#saves.splice(0, end < 0 ? Infinity : Math.max(end, 1)));
    }
    this.#isSaving = false;
  }

  async #saveBatch(batch: Save[]): Promise<void> {
    try {
      const body = `{"items":[${batch.map(({ item }) => item).join()}]}`;
      const { items } = await this.#post({ expect: batch.length, body });
      for (const [i, answer] of items.entries()) {
        if (answer.error) batch[i]!.reject(fromWire(answer.error));
        else batch[i]!.resolve(answer);
      }
    } catch (error) {
      if (error instanceof InvalidError && batch.length > 1) {
        // One job's value, or a proxy's limit, must not fail the others.
        await Promise.all(
          [batch.slice(0, batch.length >> 1), batch.slice(batch.length >> 1)].map((half) =>
            this.#saveBatch(half),
          ),
        );
      } else {
        for (const save of batch) save.reject(error);
      }
    }
  }
}

/** The workflows of one queue. */
export class BrokerStore implements Store {
  readonly #transport: Transport;
  readonly #queue: string;
  readonly #path: string;
  readonly #steps = new Saves((call) => this.#call("POST", "/save", call));
  readonly #chunks = new Saves((call) => this.#call("POST", "/write", call));

  constructor(transport: Transport, queue: string) {
    this.#transport = transport;
    this.#queue = queue;
    this.#path = queuePath(queue);
  }

  steps(job: string, after: string | undefined, cached?: string): Promise<StepsPage> {
    return this.#read(job, "/steps", { expect: "items", query: { after, cached } });
  }

  children(job: string, query: Request["query"]): Promise<Page<WireChild>> {
    return this.#read(job, "/children", { expect: "items", query });
  }

  async hasParent(job: string): Promise<boolean> {
    try {
      return (await this.#read<WireJob>(job, "", { expect: "job" })).parent !== undefined;
    } catch (error) {
      // A firewall that lets a worker look up no job must not hold that job for ever.
      if (error instanceof MortarMQError && isForeign(error) && error.status < 500) return false;
      throw error;
    }
  }

  async isKeyed(queue: string): Promise<boolean> {
    type Described = { settings: { name: string; value: number }[] };
    try {
      const call = { expect: "settings", timeoutMillis: adviceMillis };
      const { settings } = await this.#transport.call<Described>("GET", queuePath(queue), call);
      return settings.some(({ name, value }) => keyedSettings.includes(name) && value !== 0);
    } catch (error) {
      if (error instanceof MortarMQError) return false;
      throw error;
    }
  }

  begin(receipt: string, name: string, notes: Notes): Promise<Answer> {
    return this.#steps.add(toJSON({ receipt, name, begin: true, ...notes })).catch(explainFormat);
  }

  save(receipt: string, name: string, json: string, notes: Notes): Promise<Answer> {
    const { checked, duration_ms, facts } = notes;
    return this.#steps.add(
      withField({ receipt, name, checked, duration_ms, facts }, "value", json),
    );
  }

  write(write: Write, chunks: string[]): Promise<Answer> {
    return this.#chunks.add(withField(write, "chunks", `[${chunks.join()}]`));
  }

  spawn(receipt: string, { children, parent: job, ...fields }: Spawn): Promise<Answer> {
    children[0]?.onParent?.({ transport: this.#transport, queue: this.#queue, job });
    const body = withField(
      { receipt, ...fields },
      "items",
      `[${children.map(({ item }) => item).join()}]`,
    );
    return this.#transport.withQueue(queuePath(fields.queue), () =>
      this.#call("POST", "/spawn", { expect: "step", body }),
    );
  }

  change(receipt: string, change: Change, log?: string): Promise<Answer> {
    const { action, ...fields } = change;
    // A broker before format version 7 serves these waits too.
    const isPlainWait = action === "wait" && !change.hold && !change.check && !change.sets;
    const hasOwnRoute = isPlainWait || action === "restart";
    const hasEmptyAnswer =
      ["status", "give_up", "cost", "meter", "refund"].includes(action) || "for_signals" in change;
    const headers: Record<string, string> = {};
    // Only with it does the broker mention a debt, which older libraries would not understand.
    if (action === "cost") headers["mortarmq-workflows"] = "4";
    // An older broker would reject it in the body.
    if (action === "wait" && change.linger) headers["mortarmq-linger"] = change.linger;
    const answer = this.#call<Answer>("POST", hasOwnRoute ? `/${action}` : "/step", {
      expect: hasEmptyAnswer ? [] : ["step", "suspended", "ready", "patch"],
      headers,
      body: toJSON({ receipt, ...(hasOwnRoute ? fields : change), linger: undefined, log }),
    });
    return action === "wait" && change.question ? answer.catch(explainFormat) : answer;
  }

  #read<T>(job: string, tail: string, call: Request): Promise<T> {
    return this.#call("GET", `/jobs/${segment("the id of a job", job)}${tail}`, call);
  }

  #call<T>(method: string, tail: string, call: Request): Promise<T> {
    return this.#transport.call(method, this.#path + tail, {
      timeoutMillis: tryMillis,
      hasValues: true,
      ...call,
    });
  }
}

function explainFormat(error: unknown): never {
  const isOld = needsNewerBroker(error) || String(error).includes("unknown field");
  throw isOld ? new ConflictError("UNSUPPORTED_VERSION", needsFacts) : error;
}

/** Like `checkName`, for a name in a handler's code, which no retry can fix. */
export const checkCallName: typeof checkName = (what, name) =>
  checkCall(() => checkName(what, name));
