import { randomUUID } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";
import type { MessagePort } from "node:worker_threads";
import { fromWire, MortarMQError, NotFoundError, UnavailableError, type WireError } from "./errors.js";
import type { Delivery } from "./job.js";
import type { Encoded } from "./payload.js";
import { Transport, type Call, type ClientOptions, type Outcomes } from "./transport.js";

export interface LeaseOptions {
  client: ClientOptions;
  path: string;
  group: string | undefined;
  worker: string;
  concurrency: number;
  leaseMillis: number | undefined;
}

/** How a job has ended here. Without `nack` it is acknowledged. */
export interface Outcome {
  receipt: string;
  result?: Encoded;
  nack?: { text?: string; delay?: string; reject?: true; release?: true };
}

/** From the Worker. It sends one outcome for each job, and `end` after the last. */
export type Command = { kind: "settle"; outcomes: Outcome[] } | { kind: "stop" } | { kind: "end" };

/** To the Worker. No jobs follow `stopped`, and nothing follows `ended`. */
export type Notice =
  | { kind: "jobs"; deliveries: Delivery[] }
  | { kind: "abort"; receipt: string; code: "JOB_CANCELLED" | "LEASE_LOST"; message: string }
  | { kind: "warning"; message: string }
  | { kind: "stopped"; error?: WireError & { status: number } }
  | { kind: "ended" };

interface Lease {
  job: string;
  since: number;
  state: "running" | "cancelled" | "lost" | "settling";
}

const receiptsMax = 1024;
// JSON may escape a character sixfold, and an ack has at most 8 MiB.
const resultCharsMax = 1 << 20;
const settlesAtOnce = 16;
const pollMillis = 20_000;
// A cancel arrives with a renewal, so even a long lease is renewed this often.
const renewMillisMax = 2000;
const endMillisMax = 10_000;

/**
 * The broker's side of a worker: it receives jobs, renews their leases and
 * settles them. It runs in a thread of its own, so that a handler that blocks
 * the event loop loses no lease.
 */
export class Leases {
  readonly #options: LeaseOptions;
  readonly #send: (notice: Notice) => void;
  readonly #transport: Transport;
  readonly #held = new Map<string, Lease>();
  readonly #stopping = new AbortController();
  readonly #ending = new AbortController();
  /** That of the latest delivery. It follows the queue's setting. */
  #leaseMillis = 0;
  #renewAt = Infinity;
  #lastRenewal = { pending: false };
  /** Jobs for which the Worker has not sent an outcome. */
  #running = 0;
  #outcomes: Outcome[] = [];
  #settling = false;
  #lastTrouble = "";
  /** Wakes the one caller of #until. */
  #wake = () => {};
  readonly #ticker = setInterval(() => this.#tick(), 50);

  constructor(port: MessagePort, options: LeaseOptions) {
    this.#options = options;
    this.#send = port.postMessage.bind(port);
    this.#transport = new Transport(options.client);
    port.on("message", (command: Command) => {
      if (command.kind === "settle") this.#accept(command.outcomes);
      else if (command.kind === "stop") this.#stopping.abort();
      else void this.#end().then(() => port.close());
      this.#wake();
    });
  }

  /** Receives until the Worker stops it, or the broker refuses for good. */
  async run(): Promise<void> {
    const { concurrency, path } = this.#options;
    const { signal } = this.#stopping;
    // Unsettled jobs count too, or a worker whose acks fail would take ever more.
    const room = () => Math.min(concurrency - this.#running, 2 * concurrency - this.#held.size, receiptsMax);
    let id = randomUUID();
    let served = false;
    let error: MortarMQError | undefined;
    while (!error) {
      await this.#until(() => room() > 0 || signal.aborted);
      if (signal.aborted) break;
      try {
        // At the start and after an outage, a poll that returns at once shows that the broker serves.
        const receive = () => this.#receive(id, room(), served && !this.#lastTrouble ? pollMillis : 0, signal);
        const deliveries = await (served ? receive() : this.#transport.withQueue(path, receive, signal));
        id = randomUUID();
        served = true;
        this.#trouble("");
        await this.#dispatch(deliveries);
      } catch (cause) {
        if (signal.aborted) {
          // The aborted receive may have leased jobs. Its repeat gets them.
          this.#release(await this.#receive(id, room(), 0, AbortSignal.timeout(1000)).catch(() => []));
        } else if (cause instanceof UnavailableError || (cause instanceof NotFoundError && served)) {
          // A queue that an operator has deleted is awaited, not made again.
          this.#trouble(cause.code, cause.message);
          await sleep(cause instanceof NotFoundError ? 1000 : 100, undefined, { signal }).catch(() => {});
        } else {
          error = cause instanceof MortarMQError ? cause : new MortarMQError("INTERNAL", String(cause), 200);
        }
      }
    }
    this.#send({ kind: "stopped", error: error && { name: error.code, message: error.message, status: error.status } });
  }

  /** A repeat with the same id gets the jobs of an answer that was lost. */
  async #receive(id: string, max: number, waitMillis: number, signal: AbortSignal): Promise<Delivery[]> {
    const { path, group, worker, leaseMillis } = this.#options;
    const query = { group, worker, max, wait: `${waitMillis}ms`, lease: leaseMillis && `${leaseMillis}ms` };
    // The short timeout only brings an outage into the log soon.
    const call = { query, idempotencyKey: id, waitMillis, timeoutMillis: 3000, answerMillis: waitMillis + 20_000, signal };
    const { items } = await this.#transport.call<{ items: Delivery[] }>("POST", `${path}/receive`, call);
    if (items.length === 0) return items;
    const since = performance.now();
    this.#leaseMillis = items[0]!.lease_ms;
    this.#renewAt = Math.min(this.#held.size > 0 ? this.#renewAt : Infinity, since + this.#renewMillis());
    this.#running += items.length;
    for (const d of items) this.#held.set(d.receipt, { job: d.job, since, state: "running" });
    return items;
  }

  /** A suspect may have killed its last workers. It runs alone, so that no other job loses an attempt. */
  async #dispatch(deliveries: Delivery[]): Promise<void> {
    const [suspect, ...further] = deliveries.filter((d) => d.suspect);
    if (deliveries.length > 0) this.#send({ kind: "jobs", deliveries: deliveries.filter((d) => !d.suspect) });
    if (!suspect) return;
    this.#release(further);
    const lease = this.#held.get(suspect.receipt)!;
    const isOld = (other: Lease) => performance.now() - other.since > 10 * this.#leaseMillis;
    const stopping = () => this.#stopping.signal.aborted;
    await this.#until(() => stopping() || [...this.#held.values()].every((other) => other === lease || isOld(other)));
    if (lease.state !== "running") return this.#release([suspect]);
    lease.since = performance.now();
    this.#send({ kind: "jobs", deliveries: [suspect] });
    await this.#until(() => stopping() || !this.#held.has(suspect.receipt) || isOld(lease));
  }

  #release(deliveries: Delivery[]): void {
    this.#accept(deliveries.map(({ receipt }) => ({ receipt, nack: { release: true } })));
  }

  #renewMillis(): number {
    return Math.min(this.#leaseMillis / 4, renewMillisMax);
  }

  #tick(): void {
    this.#wake();
    if (this.#held.size === 0 || performance.now() < this.#renewAt) return;
    this.#renewAt = performance.now() + this.#renewMillis();
    const receipts = [...this.#held].filter(([, lease]) => lease.state !== "lost").map(([receipt]) => receipt);
    // The node may hang, so this renewal goes to the next one. Or it may be
    // slow, so the last one stays open: a broker drops what its caller gives up.
    if (this.#lastRenewal.pending) this.#transport.moveOn();
    const renewal = { pending: true };
    this.#lastRenewal = renewal;
    const requests = [];
    while (receipts.length > 0) requests.push(this.#renew(receipts.splice(0, receiptsMax)));
    void Promise.all(requests).then(() => (renewal.pending = false));
  }

  async #renew(receipts: string[]): Promise<void> {
    const errors = await this.#post("extend", receipts, { lease: `${this.#leaseMillis}ms` }, { timeoutMillis: this.#renewMillis(), answerMillis: 8000 });
    for (const [i, receipt] of receipts.entries()) {
      const lease = this.#held.get(receipt);
      const error = errors[i];
      if (!error || (lease?.state !== "running" && lease?.state !== "cancelled")) continue;
      if (error.code === "JOB_CANCELLED") {
        if (lease.state === "running") this.#send({ kind: "abort", receipt, code: "JOB_CANCELLED", message: "the job is cancelled" });
        lease.state = "cancelled";
      } else if (error instanceof UnavailableError) {
        // Leases outlast an outage, so only the broker can say that one is lost.
        this.#trouble(error.code, error.message);
      } else {
        lease.state = "lost";
        this.#send({ kind: "abort", receipt, code: "LEASE_LOST", message: `the lease is lost: ${error.message}` });
      }
    }
  }

  #accept(outcomes: Outcome[]): void {
    this.#running -= outcomes.length;
    for (const outcome of outcomes) {
      const lease = this.#held.get(outcome.receipt)!;
      if (lease.state === "lost") {
        this.#held.delete(outcome.receipt);
      } else {
        lease.state = "settling";
        this.#outcomes.push(outcome);
      }
    }
    void this.#settleAll();
  }

  /** Outcomes gather while a round of requests is under way. */
  async #settleAll(): Promise<void> {
    if (this.#settling) return;
    this.#settling = true;
    while (this.#outcomes.length > 0 && !this.#ending.signal.aborted) {
      const batches = toBatches(this.#outcomes.splice(0));
      while (batches.length > 0) await Promise.all(batches.splice(0, settlesAtOnce).map((batch) => this.#settle(batch)));
    }
    this.#settling = false;
  }

  async #settle(batch: Outcome[]): Promise<void> {
    const { nack, result } = batch[0]!;
    const results = result && Object.fromEntries(batch.map((o) => [o.receipt, o.result!.value]));
    const fields = nack ?? { results, results_encoding: result?.value_encoding };
    const errors = await this.#post(nack ? "nack" : "ack", batch.map((o) => o.receipt), fields, { timeoutMillis: 20_000 });

    const again: Outcome[] = [];
    for (const [i, outcome] of batch.entries()) {
      const error = errors[i];
      const { job } = this.#held.get(outcome.receipt)!;
      // UNKNOWN_DELIVERY is the answer to a repeat whose first try has counted.
      if (!error || error.code === "UNKNOWN_DELIVERY") {
        this.#held.delete(outcome.receipt);
      } else if (error instanceof UnavailableError) {
        again.push(outcome);
      } else if (result && error.code !== "STALE_OWNER") {
        this.#send({ kind: "warning", message: `the result of job ${job} is dropped: ${error.message}` });
        again.push({ receipt: outcome.receipt });
      } else {
        this.#send({ kind: "warning", message: `job ${job} could not be settled, and may run again: ${error.message}` });
        this.#held.delete(outcome.receipt);
      }
    }
    this.#wake();
    if (again.length === 0) return;
    setTimeout(() => {
      this.#outcomes = this.#outcomes.concat(again);
      void this.#settleAll();
    }, 200);
  }

  /** Returns the error of each receipt. */
  async #post(action: string, receipts: string[], fields: object, patience: Call): Promise<(MortarMQError | undefined)[]> {
    const call = { body: { receipts, ...fields }, ...patience, signal: this.#ending.signal };
    try {
      const { items } = await this.#transport.call<Outcomes>("POST", `${this.#options.path}/${action}`, call);
      return items.map((item) => item.error && fromWire(item.error));
    } catch (cause) {
      return receipts.map(() => (cause instanceof MortarMQError ? cause : new UnavailableError("UNREACHABLE", String(cause))));
    }
  }

  async #end(): Promise<void> {
    const timer = setTimeout(() => {
      this.#ending.abort();
      this.#wake();
    }, endMillisMax);
    await this.#until(() => this.#held.size === 0 || this.#ending.signal.aborted);
    clearTimeout(timer);
    clearInterval(this.#ticker);
    if (this.#held.size > 0) this.#send({ kind: "warning", message: `no broker has taken the outcome of ${this.#held.size} jobs: they may run again` });
    this.#ending.abort();
    this.#transport.close();
    this.#send({ kind: "ended" });
  }

  async #until(condition: () => boolean): Promise<void> {
    while (!condition()) await new Promise<void>((resolve) => (this.#wake = resolve));
  }

  /** Reports each kind of trouble once, and its end, which is the code "". */
  #trouble(code: string, message?: string): void {
    if (code === this.#lastTrouble || this.#ending.signal.aborted) return;
    this.#lastTrouble = code;
    this.#send({ kind: "warning", message: code ? `${message}; the worker keeps trying` : "the broker serves again" });
  }
}

/** Groups outcomes into requests. One request has one set of options. */
function toBatches(outcomes: Outcome[]): Outcome[][] {
  const batches: Outcome[][] = [];
  const open = new Map<string, { batch: Outcome[]; chars: number }>();
  for (const outcome of outcomes) {
    const kind = outcome.nack ? JSON.stringify(outcome.nack) : outcome.result ? (outcome.result.value_encoding ?? "text") : "";
    let request = open.get(kind);
    if (!request || request.batch.length === receiptsMax || request.chars > resultCharsMax) {
      request = { batch: [], chars: 0 };
      open.set(kind, request);
      batches.push(request.batch);
    }
    request.batch.push(outcome);
    request.chars += outcome.result?.value.length ?? 0;
  }
  return batches;
}
