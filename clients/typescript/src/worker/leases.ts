import { randomUUID } from "node:crypto";
import { setMaxListeners } from "node:events";
import { performance } from "node:perf_hooks";
import { clearInterval, clearTimeout, setInterval, setTimeout } from "node:timers";
import { setTimeout as sleep } from "node:timers/promises";
import type { MessagePort } from "node:worker_threads";
import type { Delivery } from "../common/delivery.js";
import {
  fromWire,
  MortarMQError,
  NotFoundError,
  toWire,
  UnavailableError,
  type WireError,
} from "../common/errors.js";
import { shorten } from "../common/log.js";
import type { Encoded } from "../common/payload.js";
import { freshIfEmpty } from "../common/fresh-if-empty.js";
import type { ClientOptions } from "../transport/nodes.js";
import { isForeign, Transport, type Call, type Outcomes } from "../transport/transport.js";
import type { Failure } from "../workflows/store.js";
import { WorkAhead } from "./ahead.js";
import { BacklogHint } from "./backlog-hint.js";
import { BatchIntake, type BatchPlan } from "./batch-intake.js";
import { RunLog, type LogPart } from "./run-log.js";
import type { Neighbour, Turn } from "./turn.js";
import { UntakenSignals } from "./untaken.js";

export interface LeaseOptions {
  client: ClientOptions;
  /** The lineages that the worker's client rejects already. */
  retiredLineages: string;
  queue: string;
  path: string;
  queueSpec: object;
  group: string | undefined;
  order: "key" | undefined;
  /** Then it creates no queue or group, and stops with a NotFoundError if either is missing. */
  mustExist: boolean;
  worker: string;
  version: string | undefined;
  concurrency: number;
  /** Of all the worker's processes. A subscriber's own `concurrency` may leave some unused. */
  slots: number;
  workAhead: boolean;
  leaseMillis: number | undefined;
  /** Then a job is a whole batch of events, with one delivery, one lease record and one outcome. */
  batch: BatchPlan | undefined;
  /** Its queue or group is declared with an order. */
  isOrdered: boolean;
}

/** The message that adds a worker to the thread. */
export interface Start {
  port: MessagePort;
  options: LeaseOptions;
}

/** How a job has ended here. Without `nack` it is acknowledged. */
export interface Outcome {
  receipt: string;
  result?: Encoded;
  /** If the broker or a proxy refuses the result, the job is dead and not done. */
  needsResult?: boolean;
  /** The job waits as a workflow. Its receipt is void, so nothing is sent. */
  suspended?: true;
  /** The job is done, and may have left signals untaken. */
  mayHaveSignals?: true;
  /** The job is done after workflow calls or chunks. A broker that may have lost them refuses. */
  madeCalls?: true;
  /** Steps that a timeout has cut off. The broker counts them in place of the nack. */
  failedSteps?: Failure[];
  /** A failure leaves the job no attempt. */
  isLast?: boolean;
  /** The Worker wants the notice `settled`, and answers it with `called`. */
  isWatched?: true;
  /** Leases adds it, from the parts that it has got. */
  log?: string;
  /** Of one call of a batch, by position in the call: the invalid events, and null for skipped ones. */
  uncalled?: [number, Nack | null][];
  /** Of one call of a batch, by position in the call: the events that the handler has failed. */
  failed?: [number, Nack][];
  /** Of a whole batch: the outcome of each event, in place of a common one. */
  members?: Outcome[];
  /** Of a whole batch: how long its subscriber receives nothing. */
  pauseMillis?: number;
  nack?: {
    text?: string;
    delay?: string;
    reject?: true;
    release?: true;
    /** No handler has seen the job, so the release does not count as a run. */
    unseen?: true;
    decline?: true;
    /** The run cannot come back to its place, so the job is held. */
    diverged?: true;
    /** The job is a workflow, even if it has saved no step. */
    step_began?: true;
  };
}

export type Nack = NonNullable<Outcome["nack"]>;

/** From the Worker. It sends one outcome for each job, and `end` after the last. */
export type Command =
  | { kind: "settle"; outcomes: Outcome[] }
  | { kind: "progress"; receipt: string; json: string }
  | { kind: "log"; receipt: string; part: LogPart }
  | { kind: "called" }
  | { kind: "stop" }
  | { kind: "end" };

/** To the Worker. No jobs follow `stopped`, and nothing follows `ended`. */
export type Notice =
  | { kind: "jobs"; deliveries: Delivery[] }
  | { kind: "abort"; receipt: string; code: "JOB_CANCELLED" | "LEASE_LOST"; message: string }
  | { kind: "settled"; receipt: string; nack: Outcome["nack"] }
  | { kind: "contact"; hasContact: boolean }
  | { kind: "warning" | "info"; message: string }
  | { kind: "error"; message: string; error: WireError & { status: number } }
  | { kind: "stopped"; error?: WireError & { status: number } }
  | { kind: "ended" };

/** One end of the link between a Worker and its Leases. */
export interface Port<Sent, Received> {
  postMessage(message: Sent): void;
  on(event: "message", listener: (message: Received) => void): void;
}

/** Where the Leases of workers run. It calls `fail` if they are all lost. */
export interface LeaseHost {
  open(options: LeaseOptions, fail: (error: Error) => void): Port<Command, Notice>;
  close?(port: Port<Command, Notice>): Promise<void>;
}

interface Lease {
  job: string;
  since: number;
  /** The broker has confirmed the lease up to then. */
  heldUntil: number;
  /** A try to send its outcome has had an unknown result. */
  mayBeStored?: true;
  state: "running" | "cancelled" | "lost" | "settling";
  /** The broker allows it to be held, so it has an attempt to spare. */
  mayWait: boolean | undefined;
  /** The latest one, as JSON. */
  progress?: string;
  log?: RunLog;
  /** Its progress or its log is still to be sent. */
  isDue?: boolean;
  isWatched?: true;
  /** Those of a batch. This record stands for all their leases, until they are settled apart. */
  events?: Delivery[];
  isDrained?: boolean;
}

/** `record` is the receipt under which the lease is kept. It differs for the events of a batch. */
interface Renewal {
  receipt: string;
  record: string;
}

/** The response to a receive. */
interface Received {
  items: Delivery[];
  /** It has fewer items than were asked for, although further ones are ready. */
  more?: boolean;
}

const receiptsMax = 1024;
// An ack then usually passes a proxy that takes 1 MiB.
const resultCharsMax = 1 << 19;
const shortErrorChars = 400;
const settlesAtOnce = 16;
// Together they stay below the default lease, so jobs that a node grants before it falls silent are
// fetched from the next in time.
const pollMillis = 10_000;
const pollAnswerMillis = 10_000;
// A cancel arrives with a renewal, so even a long lease is renewed this often.
const renewMillisMax = 2000;
const progressMillis = 500;
// A broker that is short of memory still takes a renewal of this size. With progress, it fits the
// limit of a request.
const extendsMax = 200;
const endMillisMax = 10_000;
const callbackMillisMax = 5000;
const suspectDelay = "5s";
// Acks and receives go apart for this long after a request for both has failed.
const apartMillis = 30_000;

const lacksKeyRuns =
  "this broker puts only one event of each key into a batch: for larger batches, upgrade it and " +
  "restart the worker";

export const resultRefused = (cause: Error): string =>
  `the task has run, but its result is refused: ${cause.message}`;

/**
 * The broker's side of a worker: it receives jobs, renews their leases and
 * settles them. It runs in another thread or in a supervisor, so that a handler
 * that blocks the event loop loses no lease.
 *
 * While `run` waits for a slot it keeps the acks, so that they ask for the next
 * jobs. It calls #sendKept before it waits for anything but such a request. With
 * WorkAhead, acks are kept until the next refill, or until no job is held.
 */
export class Leases implements Neighbour {
  readonly #options: LeaseOptions;
  readonly #send: (notice: Notice) => void;
  readonly #transport: Transport;
  #leases = new Map<string, Lease>();
  readonly #ahead: WorkAhead | undefined;
  readonly #batches: BatchIntake | undefined;
  readonly #hint: BacklogHint | undefined;
  readonly #turn: Turn;
  readonly #untaken: UntakenSignals;
  /** Under a supervisor it changes with the processes. */
  readonly #version: () => string | undefined;
  /** The slots of processes that do not get ready. */
  readonly #lostSlots: () => number;
  /** What the worker says of itself when it asks for jobs. */
  readonly #headers: Record<string, string> = { "mortarmq-workflows": "4" };
  readonly #ending = new AbortController();
  #stopping = false;
  /** Aborts the open receive, at a stop or a pause. */
  #interrupt = new AbortController();
  #receiving = false;
  /** A repeat with the same id gets the jobs of an answer that was lost. */
  #request: { id: string; since: number; max: number } | undefined;
  /** The receipt of the suspect that runs with the turn. */
  #suspect: string | undefined;
  /** That of the latest delivery. It follows the queue's setting. */
  #leaseMillis = 0;
  #renewAt = Infinity;
  #reportAt = 0;
  #lastRenewal = { pending: false };
  /** Counts the renewals that a broker has answered. */
  #renewals = 0;
  /** Jobs that have no outcome yet, including those that wait for a slot. */
  #running = 0;
  /** The callbacks of settled jobs that have not returned. */
  #calling = 0;
  #outcomes: Outcome[] = [];
  #keepsAcks = false;
  #kept: Outcome[] = [];
  #apartUntil = 0;
  /** The broker of the last delivery lets an ack ask for jobs. */
  #hasNext = false;
  #settling = false;
  #lastTrouble = "";
  #hasContact: boolean | undefined;
  /** Wakes the one caller of #until. */
  #wake = () => {};
  /** It runs only while there are leases, so an idle worker costs nothing. */
  #ticker: NodeJS.Timeout | undefined;

  constructor(
    port: Port<Notice, Command>,
    options: LeaseOptions,
    turn: Turn,
    version = () => options.version,
    lostSlots = () => 0,
  ) {
    this.#lostSlots = lostSlots;
    this.#version = version;
    this.#options = options;
    this.#send = port.postMessage.bind(port);
    this.#transport = new Transport(options.client, {});
    this.#transport.queueSpec = () => options.queueSpec;
    this.#transport.lineages.retire(options.retiredLineages);
    this.#transport.warn = (message) => this.#send({ kind: "warning", message });
    this.#turn = turn;
    this.#untaken = new UntakenSignals(this.#transport, options.path, (message) =>
      this.#send({ kind: "warning", message }),
    );
    if (options.batch) {
      this.#batches = new BatchIntake(options.batch, options.isOrdered, () => this.#wake());
    } else if (options.workAhead) {
      this.#headers["mortarmq-work-ahead"] = "1";
      this.#ahead = new WorkAhead(options.concurrency, {
        start: (deliveries) => this.#send({ kind: "jobs", deliveries }),
        release: (deliveries) => {
          this.#release(deliveries);
          this.#wake();
        },
      });
    } else if (!options.isOrdered) {
      this.#hint = new BacklogHint(options.mustExist);
    }
    turn.workers.add(this);
    setMaxListeners(0, this.#ending.signal);
    port.on("message", (command: Command) => {
      if (command.kind === "settle") {
        this.#accept(command.outcomes);
        this.#ahead?.onEnded(command.outcomes);
      } else if (command.kind === "progress" || command.kind === "log") {
        this.#note(command);
      } else if (command.kind === "called") {
        this.#calling--;
      } else if (command.kind === "stop") {
        this.#stopping = true;
        this.#takeNoMore();
      } else {
        void this.#end();
      }
      this.#wake();
    });
  }

  isQuiet(ageMillis: number): boolean {
    return (
      !this.#receiving &&
      [...this.#leases.values()].every(
        (lease) => lease.state !== "settling" && performance.now() - lease.since >= ageMillis,
      )
    );
  }

  onPause(): void {
    if (this.#turn.pauses(this)) this.#takeNoMore();
    this.#wake();
  }

  #takeNoMore(): void {
    this.#interrupt.abort();
    this.#ahead?.releaseAll();
  }

  /** Receives until the Worker stops it, or the broker refuses for good. */
  async run(): Promise<void> {
    let served = false;
    let error: unknown;
    while (!error) {
      this.#keepsAcks = this.#hasNext && performance.now() >= this.#apartUntil;
      await this.#until(() => this.#stopping || this.#hasDueAcks() || this.#wantsJobs());
      if (this.#stopping) break;
      if (!this.#wantsJobs()) {
        this.#sendKept();
        continue;
      }
      if (this.#interrupt.signal.aborted) this.#interrupt = new AbortController();
      const { signal } = this.#interrupt;
      try {
        const deliveries = await this.#poll(served, signal);
        if (signal.aborted) {
          this.#release(deliveries);
          continue;
        }
        served = true;
        this.#trouble("");
        await this.#dispatch(deliveries);
      } catch (cause) {
        const isDeleted = cause instanceof NotFoundError && served && !this.#options.mustExist;
        if (cause instanceof UnavailableError || isDeleted) {
          // A queue that an operator has deleted is awaited, not made again.
          this.#trouble(cause.code, cause.message);
          await sleep(cause instanceof NotFoundError ? 1000 : 100, undefined, { signal }).catch(
            () => {},
          );
        } else {
          error = cause;
        }
      }
    }
    this.#ahead?.releaseAll();
    this.#sendKept();
    this.#send({ kind: "stopped", error: error ? toWire(error) : undefined });
  }

  #hasDueAcks(): boolean {
    return this.#kept.length > 0 && !this.#ahead?.held;
  }

  #wantsJobs(): boolean {
    return this.#room().max > 0 && !this.#turn.pauses(this) && !this.#batches?.isResting;
  }

  /** Returns how many jobs to ask for, and how many of them would start at once. */
  #room(): { max: number; freeSlots: number } {
    const { concurrency } = this.#options;
    const usable = Math.min(concurrency, this.#options.slots - this.#lostSlots());
    // Callbacks need no slot, but must not pile up.
    const slots = usable - Math.max(this.#calling - concurrency, 0);
    // Unsettled jobs count too, or a worker whose acks fail would take ever more.
    const leasesMax = slots > 0 ? 2 * (concurrency + (this.#ahead?.window ?? 0)) : 0;
    const limit = Math.min(leasesMax - this.#leases.size, receiptsMax);
    const freeSlots = Math.max(Math.min(slots - this.#running, limit), 0);
    if (this.#batches) {
      const max = freeSlots > 0 ? this.#batches.size : 0;
      return { max, freeSlots: max };
    }
    if (!this.#ahead) return { max: freeSlots, freeSlots };
    const wanted = Math.min(freeSlots + this.#ahead.wanted(freeSlots), limit);
    // A receive whose answer was lost is repeated in full, even if the window has closed since.
    // Otherwise its leases would expire, and cost their jobs an attempt.
    return { max: Math.max(wanted, this.#request?.max ?? 0), freeSlots };
  }

  async #poll(served: boolean, signal: AbortSignal): Promise<Delivery[]> {
    // At the start and after an outage, a poll that returns at once shows that the broker serves.
    const receive = () => this.#receive(served && !this.#lastTrouble ? pollMillis : 0, signal);
    this.#receiving = true;
    try {
      return await (served || this.#options.mustExist
        ? receive()
        : this.#transport.withQueue(this.#options.path, receive, signal));
    } catch (error) {
      if (this.#batches?.hasKeyRuns && refuses(error, "key_runs")) {
        this.#batches.hasKeyRuns = false;
        if (this.#options.isOrdered) this.#send({ kind: "info", message: lacksKeyRuns });
        return [];
      }
      if (this.#ahead && refuses(error, "ahead")) {
        this.#ahead.stopAsking();
        this.#request!.max = 0;
        return [];
      }
      if (!signal.aborted) throw error;
      // The aborted receive may have leased jobs. Its repeat gets them.
      return await this.#receive(0, AbortSignal.timeout(1000)).catch(() => []);
    } finally {
      this.#receiving = false;
    }
  }

  async #receive(waitMillisMax: number, signal: AbortSignal): Promise<Delivery[]> {
    const { path, group, order, mustExist, worker, leaseMillis } = this.#options;
    const { max, freeSlots } = this.#room();
    const began = performance.now();
    const request = (this.#request ??= { id: randomUUID(), since: began, max });
    request.max = max;
    const ahead = max - freeSlots || undefined;
    const lease = leaseMillis && `${leaseMillis}ms`;
    const query = {
      group,
      worker,
      max,
      ahead,
      lease,
      must_exist: mustExist || undefined,
      key_runs: this.#batches?.hasKeyRuns || undefined,
    };
    const version = this.#version();
    const headers = { ...this.#headers };
    if (version) headers["mortarmq-worker-version"] = encodeURIComponent(version);
    const shared = { idempotencyKey: request.id, headers, signal };
    let answer = this.#kept.length > 0 ? await this.#ackAndReceive(query, shared) : undefined;
    const waitMillis = answer || freeSlots === 0 ? 0 : waitMillisMax;
    if (!answer) {
      this.#sendKept();
      // The short timeout only brings an outage into the log soon.
      const call = {
        expect: "items",
        query: order ? { ...query, order } : query,
        ...shared,
        waitMillis,
        timeoutMillis: 3000,
        answerMillis: waitMillis + pollAnswerMillis,
      };
      answer = await this.#transport.call<Received>("POST", `${path}/receive`, call);
    }
    let { items } = answer;
    const hint = this.#hint?.onAnswer(items.length === max);
    if (hint) this.#send({ kind: "info", message: hint });
    this.#request = undefined;
    this.#ahead?.onAnswer(items, freeSlots);
    if (items.length === 0) return items;
    this.#ticker ??= setInterval(() => this.#tick(), 50);
    const since = performance.now();
    if (waitMillis === 0) this.#ahead?.onRoundTrip(since - began);
    this.#leaseMillis = items[0]!.lease_ms;
    this.#hasNext = items[0]!.failures !== undefined; // 0.4.0 has neither
    this.#renewAt = Math.min(
      this.#leases.size > 0 ? this.#renewAt : Infinity,
      since + this.#renewMillis(),
    );
    if (version !== undefined) for (const d of items) d.version = version;
    if (this.#batches) items = this.#batches.bundle(items, answer.more);
    this.#running += items.length;
    this.#leases = freshIfEmpty(this.#leases);
    for (const d of items) {
      this.#leases.set(d.receipt, {
        job: d.job,
        since,
        heldUntil: since + d.lease_ms,
        state: "running",
        mayWait: d.may_wait,
        events: d.events,
        isDrained: d.isDrained,
      });
    }
    // The answer may have been under way for so long that another worker has the jobs.
    return since - request.since > this.#leaseMillis / 2 ? this.#confirm(items, signal) : items;
  }

  /**
   * Sends kept acks, and returns the jobs that are ready, or undefined to ask for a plain receive.
   * It handles no failure. Plain requests repeat each part, and know what to do about a lost
   * answer, a proxy's limit or a broker that lacks `next`.
   */
  async #ackAndReceive(
    next: object,
    shared: { idempotencyKey: string; headers: Record<string, string>; signal: AbortSignal },
  ): Promise<Received | undefined> {
    const kept = this.#kept.splice(0);
    // The events of one batch can fill a request.
    const [batch = [], ...others] = this.#batches ? kept.map((each) => [each]) : toBatches(kept);
    const receipts = this.#batches && this.#receiptsOf(batch[0]!.receipt);
    if (others.length > 0) this.#settleApart(others.flat());
    const call = {
      expect: (receipts ?? batch).length,
      body: receipts ? { receipts, next } : settleBody(batch, next),
      ...shared,
      headers: { ...shared.headers, ...settleHeaders(batch) },
      timeoutMillis: 1,
      answerMillis: pollAnswerMillis,
      onUnknown: () => this.#noteUnknown(batch),
    };
    const answer = await this.#transport
      .call<Outcomes & { next?: Delivery[]; next_more?: boolean }>(
        "POST",
        `${this.#options.path}/ack`,
        call,
      )
      .catch(() => undefined);

    const failed: Outcome[] = [];
    const isMixed = receipts && answer?.items.some(({ error }) => error);
    for (const [i, outcome] of (isMixed ? this.#unbundle(batch[0]!) : batch).entries()) {
      const error = answer?.items[i]!.error;
      if (error && mayHaveWorked(error)) this.#noteUnknown([outcome]);
      if (!answer || error) failed.push(outcome);
      else this.#onSettled(outcome);
    }
    this.#settleApart(failed);
    if (!answer?.next && !shared.signal.aborted) this.#apartUntil = performance.now() + apartMillis;
    return answer?.next && { items: answer.next, more: answer.next_more };
  }

  #receiptsOf(batch: string): string[] {
    return this.#leases.get(batch)!.events!.map(({ receipt }) => receipt);
  }

  /** Gives each event of a batch a lease record and an outcome of its own. */
  #unbundle(outcome: Outcome): Outcome[] {
    const { events, ...lease } = this.#leases.get(outcome.receipt)!;
    if (!events) return [outcome];
    for (const { receipt, job } of events) this.#leases.set(receipt, { ...lease, job });
    return outcome.members ?? events.map(({ receipt }) => ({ receipt, nack: outcome.nack }));
  }

  /** Lets the kept acks, and later ones, go by themselves. */
  #sendKept(): void {
    this.#keepsAcks = false;
    this.#settleApart(this.#kept.splice(0));
  }

  #settleApart(outcomes: Outcome[]): void {
    if (outcomes.length === 0) return;
    this.#outcomes = this.#outcomes.concat(outcomes);
    void this.#settleAll();
  }

  /** Renews leases before their jobs start, and returns the jobs that are still to run here. */
  async #confirm(deliveries: Delivery[], signal: AbortSignal): Promise<Delivery[]> {
    this.#sendKept();
    const receipts = deliveries.map((d) => d.receipt);
    while (!signal.aborted && !(await this.#renewAll(receipts, signal))) await sleep(100);
    const isOurs = (d: Delivery) => this.#leases.get(d.receipt)?.state === "running";
    this.#release(deliveries.filter((d) => !isOurs(d)));
    return deliveries.filter(isOurs);
  }

  /**
   * A suspect may have killed its last workers. It runs alone, so that no other job loses an
   * attempt.
   */
  async #dispatch(deliveries: Delivery[]): Promise<void> {
    const [suspect, ...further] = deliveries.filter((d) => d.suspect);
    if (deliveries.length > 0) this.#start(deliveries.filter((d) => !d.suspect));
    if (!suspect) return;
    this.#ahead?.releaseAll();
    this.#sendKept();
    this.#release(further);
    const lease = this.#leases.get(suspect.receipt)!;
    const isOff = () => this.#stopping || lease.state !== "running" || this.#turn.isWithOther(this);
    await this.#until(
      () =>
        isOff() ||
        [...this.#leases.values()].every((other) => other === lease || this.#isStuck(other)),
    );
    if (isOff()) return this.#release([suspect]);

    this.#turn.take(this);
    await this.#until(() => isOff() || this.#turn.isClear());
    if (isOff()) {
      this.#turn.end();
      return this.#release([suspect]);
    }
    lease.since = performance.now();
    this.#suspect = suspect.receipt;
    this.#start([suspect]);
    await this.#until(() => this.#stopping || this.#suspect === undefined);
  }

  #start(deliveries: Delivery[]): void {
    const { rejected } = this.#transport.lineages;
    if (rejected) for (const delivery of deliveries) delivery.retiredLineages = rejected;
    if (this.#ahead) this.#ahead.add(deliveries);
    else this.#send({ kind: "jobs", deliveries });
  }

  #isStuck(lease: Lease): boolean {
    return performance.now() - lease.since > 10 * this.#leaseMillis;
  }

  #endTurnIfOver(): void {
    if (this.#suspect === undefined) return;
    const lease = this.#leases.get(this.#suspect);
    if (lease && lease.state !== "lost" && !this.#isStuck(lease)) return;
    this.#suspect = undefined;
    this.#turn.end();
  }

  #release(deliveries: Delivery[]): void {
    // Held here, a suspect would lose an attempt if another worker's crashes the process. The delay
    // keeps it away.
    const delay = this.#turn.isWithOther(this) ? suspectDelay : undefined;
    this.#accept(
      deliveries.map(({ receipt, suspect, may_wait }) => ({
        receipt,
        nack: { release: true, unseen: may_wait || undefined, delay: suspect ? delay : undefined },
      })),
    );
  }

  #renewMillis(): number {
    return Math.min(this.#leaseMillis / 4, renewMillisMax);
  }

  #tick(): void {
    this.#endTurnIfOver();
    this.#turn.tick();
    this.#wake();
    if (this.#leases.size === 0) {
      clearInterval(this.#ticker);
      this.#ticker = undefined;
      return;
    }
    if (performance.now() >= this.#reportAt) void this.#reportProgress();
    if (performance.now() < this.#renewAt) return;
    // A new leader knows no progress and no log, so they are repeated.
    for (const lease of this.#leases.values()) lease.isDue = Boolean(lease.progress ?? lease.log);
    this.#renewAt = performance.now() + this.#renewMillis();
    const receipts = [...this.#leases]
      .filter(([, lease]) => lease.state !== "lost")
      .map(([receipt]) => receipt);
    // The node may hang, so this renewal goes to the next one. Or it may be
    // slow, so the last one stays open: a broker drops what its caller gives up.
    if (this.#lastRenewal.pending) this.#transport.moveOn();
    const renewal = { pending: true };
    this.#lastRenewal = renewal;
    void this.#renewAll(receipts, this.#ending.signal).then(() => (renewal.pending = false));
  }

  #note(report: Extract<Command, { receipt: string }>): void {
    const lease = this.#leases.get(report.receipt);
    if (!lease) return;
    lease.isDue = true;
    if (report.kind === "progress") {
      lease.progress = report.json;
    } else {
      lease.log ??= new RunLog();
      lease.log.add(report.part);
    }
  }

  /**
   * Progress and logs have requests of their own, so that a broker or firewall that refuses them
   * costs no lease.
   */
  async #reportProgress(): Promise<void> {
    const due: { receipt: string; progress?: string; log?: RunLog }[] = [];
    for (const [receipt, lease] of this.#leases) {
      if (!lease.isDue || lease.state === "lost" || lease.state === "settling") continue;
      lease.isDue = false;
      due.push({ receipt, ...lease });
    }
    if (due.length === 0) return;
    this.#reportAt = Infinity;
    const toBody = (part: typeof due) => ({
      receipts: part.map(({ receipt }) => receipt),
      lease: `${this.#leaseMillis}ms`,
      progress: byReceipt(part, ({ progress }) => progress && JSON.parse(progress)),
      logs: byReceipt(part, ({ log }) => log?.text),
    });
    while (due.length > 0) {
      await this.#post("extend", due.splice(0, extendsMax), toBody, {
        timeoutMillis: 1,
        answerMillis: 8000,
      });
    }
    this.#reportAt = performance.now() + progressMillis;
  }

  /** Reports whether a broker has answered for every receipt. */
  async #renewAll(receipts: string[], signal: AbortSignal): Promise<boolean> {
    const all = receipts.flatMap((record): Renewal[] => {
      const events = this.#leases.get(record)?.events ?? [{ receipt: record }];
      return events.map(({ receipt }) => ({ receipt, record }));
    });
    const requests = [];
    while (all.length > 0) requests.push(this.#renew(all.splice(0, extendsMax), signal));
    return (await Promise.all(requests)).every(Boolean);
  }

  async #renew(renewals: Renewal[], signal: AbortSignal): Promise<boolean> {
    const toBody = (part: Renewal[]) => ({
      receipts: part.map(({ receipt }) => receipt),
      lease: `${this.#leaseMillis}ms`,
    });
    const heldUntil = performance.now() + this.#leaseMillis;
    const errors = await this.#post("extend", renewals, toBody, {
      timeoutMillis: this.#renewMillis(),
      answerMillis: 8000,
      signal,
    });
    if (signal.aborted) return false;
    if (errors.includes(undefined)) this.#renewals++;
    // A worker whose slots are busy does not poll.
    if (errors.some((error) => !(error instanceof UnavailableError))) this.#noteContact(true);
    for (const [i, { record: receipt }] of renewals.entries()) {
      const lease = this.#leases.get(receipt);
      const error = errors[i];
      if (lease) noteRenewal(lease, heldUntil, error);
      if (!error || (lease?.state !== "running" && lease?.state !== "cancelled")) continue;
      if (error.code === "JOB_CANCELLED") {
        // The cancel of one event must not stop the others of its batch.
        if (lease.events) continue;
        if (lease.state === "running") {
          this.#send({
            kind: "abort",
            receipt,
            code: "JOB_CANCELLED",
            message: "the job is cancelled",
          });
        }
        lease.state = "cancelled";
      } else if (error instanceof UnavailableError) {
        // Leases outlast an outage, so only the broker can say that one is lost.
        this.#trouble(error.code, error.message);
      } else {
        lease.state = "lost";
        this.#send({
          kind: "abort",
          receipt,
          code: "LEASE_LOST",
          message: `the lease is lost: ${error.message}`,
        });
      }
      if (lease.state !== "running") this.#ahead?.release(receipt);
    }
    return !errors.some((error) => error instanceof UnavailableError);
  }

  #accept(outcomes: Outcome[]): void {
    this.#running -= outcomes.length;
    if (this.#batches) outcomes = outcomes.flatMap((outcome) => this.#endBatch(outcome));
    const unseen: Outcome[] = [];
    for (const outcome of outcomes) {
      const lease = this.#leases.get(outcome.receipt)!;
      lease.isWatched = outcome.isWatched;
      if (!outcome.nack) this.#hint?.onDone(performance.now() - lease.since);
      if (lease.state === "lost" || outcome.suspended) {
        this.#forget(outcome.receipt, { release: true });
      } else {
        lease.state = "settling";
        if (lease.log) outcome.log = lease.log.text;
        // The ack of a last attempt must not wait for held jobs, because one may kill the worker.
        const mayWait = this.#batches ? lease.events : lease.mayWait || !this.#ahead?.held;
        const mayKeep = !outcome.nack && mayWait;
        if (outcome.nack?.unseen) unseen.push(outcome);
        else if (this.#keepsAcks && mayKeep) this.#kept.push(outcome);
        else this.#outcomes.push(outcome);
      }
    }
    // Other workers may be idle, so these do not wait for the round that is under way.
    if (unseen.length > 0) void this.#settle(unseen);
    void this.#settleAll();
  }

  #endBatch(outcome: Outcome): Outcome[] {
    this.#batches!.onEnded(this.#leases.get(outcome.receipt)!.isDrained, outcome.pauseMillis);
    return outcome.members ? this.#unbundle(outcome) : [outcome];
  }

  /** Outcomes gather while a round of requests is under way. */
  async #settleAll(): Promise<void> {
    if (this.#settling) return;
    this.#settling = true;
    while (this.#outcomes.length > 0 && !this.#ending.signal.aborted) {
      const batches = toBatches(this.#takeRound());
      while (batches.length > 0) {
        await Promise.all(batches.splice(0, settlesAtOnce).map((batch) => this.#settle(batch)));
      }
    }
    this.#settling = false;
  }

  /** The acks of a batch follow its nacks, so that the broker does not take the worker for broken. */
  #takeRound(): Outcome[] {
    if (!this.#batches) return this.#outcomes.splice(0);
    const all = this.#outcomes.splice(0).flatMap((outcome) => this.#unbundle(outcome));
    if (!all.some(({ nack }) => nack)) return all;
    this.#outcomes = all.filter(({ nack }) => !nack);
    return all.filter(({ nack }) => nack);
  }

  async #settle(batch: Outcome[]): Promise<void> {
    const { nack, result } = batch[0]!;
    if (nack) await Promise.all(batch.map((outcome) => this.#failSteps(outcome)));
    const renewals = this.#renewals;
    const errors = await this.#post(nack ? "nack" : "ack", batch, settleBody, {
      toHeaders: settleHeaders,
      timeoutMillis: 20_000,
      onUnknown: () => this.#noteUnknown(batch),
    });
    // A firewall that objects to this body lets renewals pass, so the jobs would be held for ever.
    const isFiltered = (error: MortarMQError) =>
      isForeign(error) && [400, 403, 406].includes(error.status) && this.#renewals - renewals >= 5;

    const again: Outcome[] = [];
    for (const [i, outcome] of batch.entries()) {
      const error = errors[i];
      const lease = this.#leases.get(outcome.receipt)!;
      const { job } = lease;
      if (error && mayHaveWorked(error)) lease.mayBeStored = true;
      if (!error) {
        this.#onSettled(outcome);
      } else if (error.code === "UNKNOWN_DELIVERY") {
        // A repeat finds no delivery if its first try was stored. But once the lease may have
        // expired, another worker may have ended the job.
        if (lease.mayBeStored && performance.now() < lease.heldUntil) this.#onSettled(outcome);
        else this.#forget(outcome.receipt, { release: true });
      } else if (error instanceof UnavailableError && !isFiltered(error)) {
        again.push(outcome);
      } else if (outcome.log && (isForeign(error) || error.code === "MALFORMED_PAYLOAD")) {
        // A log must not cost a job its outcome.
        again.push({ ...outcome, log: undefined });
      } else if (result && error.code !== "STALE_OWNER") {
        this.#send({
          kind: "error",
          message: `the result of job ${job} is dropped`,
          error: toWire(error),
        });
        const rejection = { reject: true, text: resultRefused(error) } as const;
        again.push({
          ...outcome,
          result: undefined,
          nack: outcome.needsResult ? rejection : undefined,
        });
      } else if (nack?.step_began && error.code === "MALFORMED_PAYLOAD") {
        // A broker up to 0.5.0 does not know that field.
        again.push({ receipt: outcome.receipt, nack: { ...nack, step_began: undefined } });
      } else if (nack?.unseen && error.code === "MALFORMED_PAYLOAD") {
        // During an upgrade, the nack can reach a node of 0.6.0.
        again.push({ receipt: outcome.receipt, nack: { ...nack, unseen: undefined } });
      } else if (nack?.text && isForeign(error)) {
        // The log has the whole error. The broker gets its ends, or else none of it.
        const text =
          nack.text.length > 2 * shortErrorChars ? shorten(nack.text, shortErrorChars) : undefined;
        again.push({ receipt: outcome.receipt, nack: { ...nack, text } });
      } else {
        this.#send({
          kind: "warning",
          message: `job ${job} could not be settled, and may run again: ${error.message}`,
        });
        this.#forget(outcome.receipt, { release: true });
      }
    }
    this.#endTurnIfOver();
    this.#wake();
    if (again.length > 0) setTimeout(() => this.#settleApart(again), 200);
  }

  async #failSteps({ receipt, failedSteps = [] }: Outcome): Promise<void> {
    const { signal } = this.#ending;
    const send = async (failure: Failure): Promise<void> => {
      const body = { receipt, action: "fail", ...failure };
      const call = { expect: "step", body, timeoutMillis: 20_000, signal };
      while (!signal.aborted) {
        try {
          return void (await this.#transport.call("POST", `${this.#options.path}/step`, call));
        } catch (error) {
          // If the broker or a firewall refuses it, the nack counts against the job.
          const isOutage =
            error instanceof UnavailableError && !(isForeign(error) && error.status < 500);
          if (!isOutage) return;
        }
      }
    };
    await Promise.all(failedSteps.map(send));
  }

  #noteUnknown(outcomes: Outcome[]): void {
    for (const { receipt } of outcomes) this.#leases.get(receipt)!.mayBeStored = true;
  }

  #onSettled({ receipt, mayHaveSignals, nack }: Outcome): void {
    if (mayHaveSignals) this.#untaken.check(this.#leases.get(receipt)!.job, this.#ending.signal);
    this.#forget(receipt, nack);
  }

  /** `nack` is what the broker has stored. A release also stands for nothing. */
  #forget(receipt: string, nack: Outcome["nack"]): void {
    if (this.#leases.get(receipt)!.isWatched) {
      this.#calling++;
      this.#send({ kind: "settled", receipt, nack });
    }
    this.#leases.delete(receipt);
  }

  /** Returns the error of each item. A batch that is too large for a proxy is sent in halves. */
  async #post<T>(
    action: string,
    batch: T[],
    toBody: (part: T[]) => object,
    options: Partial<Call> & { toHeaders?: (part: T[]) => Call["headers"] },
  ): Promise<(MortarMQError | undefined)[]> {
    const call = {
      signal: this.#ending.signal,
      ...options,
      expect: batch.length,
      headers: options.toHeaders?.(batch),
      body: toBody(batch),
    };
    try {
      const { items } = await this.#transport.call<Outcomes>(
        "POST",
        `${this.#options.path}/${action}`,
        call,
      );
      return items.map((item) => item.error && fromWire(item.error));
    } catch (cause) {
      if (cause instanceof MortarMQError && cause.status === 413 && batch.length > 1) {
        const halves = [batch.slice(0, batch.length >> 1), batch.slice(batch.length >> 1)];
        return (
          await Promise.all(halves.map((half) => this.#post(action, half, toBody, options)))
        ).flat();
      }
      return batch.map(() =>
        cause instanceof MortarMQError ? cause : new UnavailableError("UNREACHABLE", String(cause)),
      );
    }
  }

  async #end(): Promise<void> {
    const timer = setTimeout(() => {
      this.#ending.abort();
      this.#wake();
    }, endMillisMax);
    await this.#until(() => this.#leases.size === 0 || this.#ending.signal.aborted);
    await this.#untaken.checked;
    clearTimeout(timer);
    clearInterval(this.#ticker);
    if (this.#leases.size > 0) {
      this.#send({
        kind: "warning",
        message: `no broker has taken the outcome of ${this.#leases.size} jobs: they may run again`,
      });
    }
    this.#ending.abort();
    await this.#finishCallbacks();
    this.#turn.workers.delete(this);
    if (this.#suspect !== undefined) this.#turn.end();
    this.#suspect = undefined;
    this.#transport.close();
    this.#send({ kind: "ended" });
  }

  async #finishCallbacks(): Promise<void> {
    const deadline = performance.now() + callbackMillisMax;
    while (this.#calling > 0 && performance.now() < deadline) await sleep(10);
    if (this.#calling === 0) return;
    this.#send({
      kind: "warning",
      message: "the worker stops, although onSettled has not returned",
    });
  }

  async #until(condition: () => boolean): Promise<void> {
    while (!condition()) await new Promise<void>((resolve) => (this.#wake = resolve));
  }

  #noteContact(hasContact: boolean): void {
    if (hasContact === this.#hasContact || this.#ending.signal.aborted) return;
    this.#hasContact = hasContact;
    this.#send({ kind: "contact", hasContact });
  }

  /** Reports each kind of trouble once, and its end, which is the code "". */
  #trouble(code: string, message?: string): void {
    this.#noteContact(code === "" || code === "UNKNOWN_TOPIC");
    if (code === this.#lastTrouble || this.#ending.signal.aborted) return;
    this.#lastTrouble = code;
    this.#send({
      kind: "warning",
      message: code ? `${message}; the worker keeps trying` : "the broker serves again",
    });
  }
}

/** A node repeats a request after a change of the leader, and then says so in its refusal. */
function mayHaveWorked({ message }: { message: string }): boolean {
  return message.includes("outcome is unknown");
}

/** `heldUntil` is where the lease ends at the earliest, if the broker has renewed it. */
function noteRenewal(lease: Lease, heldUntil: number, error: MortarMQError | undefined): void {
  if (!error || error.code === "JOB_CANCELLED") {
    lease.heldUntil = Math.max(lease.heldUntil, heldUntil);
  } else if (error.code === "UNKNOWN_DELIVERY" && lease.state === "settling") {
    // The delivery has ended within its lease, however late the ack's answer comes.
    if (performance.now() < lease.heldUntil) lease.heldUntil = Infinity;
  }
}

/** During an upgrade, a receive can reach a node that is older than the last one. */
function refuses(error: unknown, parameter: string): boolean {
  return (
    error instanceof MortarMQError && error.message.includes(`unknown parameter "${parameter}"`)
  );
}

function settleHeaders(batch: Outcome[]): Call["headers"] {
  if (!batch.some((o) => o.madeCalls)) return undefined;
  return { "mortarmq-made-calls": batch.map((o) => (o.madeCalls ? "1" : "0")).join("") };
}

function settleBody(batch: Outcome[], next?: object): object {
  const { nack, result } = batch[0]!;
  return {
    receipts: batch.map((o) => o.receipt),
    results: byReceipt(batch, (o) => o.result?.value),
    logs: byReceipt(batch, (o) => o.log),
    results_encoding: result?.value_encoding,
    next,
    ...nack,
  };
}

/** Returns undefined if no item has the field, which an older broker may not know. */
function byReceipt<T extends { receipt: string }>(
  items: T[],
  field: (item: T) => unknown,
): Record<string, unknown> | undefined {
  let all: Record<string, unknown> | undefined;
  for (const item of items) {
    const value = field(item);
    if (value === undefined) continue;
    all ??= {};
    all[item.receipt] = value;
  }
  return all;
}

/** Groups outcomes into requests. One request has one set of options. */
function toBatches(outcomes: Outcome[]): Outcome[][] {
  const batches: Outcome[][] = [];
  const open = new Map<string, { batch: Outcome[]; chars: number }>();
  for (const outcome of outcomes) {
    const kind = outcome.nack
      ? JSON.stringify(outcome.nack)
      : outcome.result
        ? (outcome.result.value_encoding ?? "text")
        : "";
    const chars = (outcome.result?.value.length ?? 0) + (outcome.log?.length ?? 0);
    let request = open.get(kind);
    if (
      !request ||
      request.batch.length === receiptsMax ||
      request.chars + chars > resultCharsMax
    ) {
      request = { batch: [], chars: 0 };
      open.set(kind, request);
      batches.push(request.batch);
    }
    request.batch.push(outcome);
    request.chars += chars;
  }
  return batches;
}
