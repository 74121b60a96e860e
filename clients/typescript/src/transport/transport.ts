import { performance } from "node:perf_hooks";
import { clearTimeout, setImmediate, setTimeout } from "node:timers";
import { setTimeout as sleep } from "node:timers/promises";
import { millis } from "../common/duration.js";
import {
  AuthError,
  fromWire,
  invalid,
  MortarMQError,
  needsNewerBroker,
  needsCosts,
  needsStreams,
  NotFoundError,
  unavailable,
  UnavailableError,
  withCallersStack,
  type WireError,
} from "../common/errors.js";
import { printable } from "../common/log.js";
import { warnOnce } from "../common/options.js";
import { parseJSON } from "../common/payload.js";
import { command, redirects } from "../common/shared.js";
import { Strictness } from "../common/strictness.js";
import { Lineages } from "./lineages.js";
import { Nodes, type ClientOptions, type Node } from "./nodes.js";
import type { Request } from "./pool.js";

export interface Call {
  /**
   * Tells the broker's answer from a proxy's 200: a field that it has, one of several, or the
   * number of its items. With an empty list, any object passes.
   */
  expect: string | string[] | number;
  /** The answer has JSON of users, whose large integers must keep their digits. */
  hasValues?: boolean;
  query?: Record<string, string | number | true | undefined>;
  /** JSON, or an object to write as JSON. */
  body?: string | object;
  idempotencyKey?: string;
  headers?: Record<string, string>;
  /** How long the broker may hold a long poll. A retry asks for the rest of it. */
  waitMillis?: number;
  /** Replaces the client's timeout. */
  timeoutMillis?: number;
  /** The call ends by this time of `performance.now()`, even before its timeout. */
  deadline?: number;
  /** How long a try stays open, even beyond the timeout. */
  answerMillis?: number;
  /** A repeat could have a second effect. */
  unsafe?: boolean;
  /** Called after each try that has failed, but may have had its effect. */
  onUnknown?: () => void;
  signal?: AbortSignal;
}

/** The answer to a batch, an ack, a nack or an extend. */
export interface Outcomes<T = object> {
  items: (T & { error?: WireError })[];
}

const creationsMax = 3;
const connectMillis = 3000;
/** With less time left, another try is futile. */
export const tryMillisMin = 50;
// A node holds a request for up to 15 s during an election.
const answerMillis = 20_000;

export function refuseUnderCheck(): void {
  if (!command.isChecking) return;
  throw invalid(
    "check changes nothing, so it refuses a publish or another change: " +
      "put that into a step, because each replay would repeat it",
  );
}

/** Sends requests to one node, and moves on to the next when that fails. */
export class Transport {
  readonly timeoutMillis: number;
  /** Returns the body of the request that creates a missing queue. */
  queueSpec: (path: string) => object = () => ({ queue: true });
  /** Lets the app that owns this transport add a task's options to a schedule. */
  scheduleSpec: (given: Record<string, unknown>) => object = (given) => given;
  /** Reports whether the app that owns this transport has a queue. */
  isDeclared: (queue: string) => boolean = () => false;
  /** The broker has format version 9, as the start of a worker has found. */
  hasLargeChunks = false;
  /** For the signals that are sent without a task. An app sets its own. */
  strictness = new Strictness("client");
  /** Reports a change of the lineage, or a node that is skipped. An app or a worker sets its own. */
  warn: (message: string) => void = warnOnce;
  readonly #rejectsRetired: boolean;
  #lineages: Lineages;
  readonly #followsRedirects: boolean;
  #redirect: string | undefined;
  #target: Nodes;

  constructor(options: ClientOptions, env: Record<string, string | undefined> = process.env) {
    const { timeout = "60s", rejectRetired = false } = options;
    if (typeof rejectRetired !== "boolean") {
      throw invalid(`rejectRetired must be true or false, not ${JSON.stringify(rejectRetired)}`);
    }
    this.#rejectsRetired = rejectRetired;
    this.#lineages = this.#newLineages();
    this.timeoutMillis = millis("timeout", timeout, 1);
    this.#followsRedirects = options.url === undefined;
    this.#target = new Nodes(options, env);
  }

  get #nodes(): Nodes {
    if (this.#followsRedirects && this.#redirect !== redirects.at(-1)) {
      this.#redirect = redirects.at(-1);
      // The credentials of a real deployment are not for a test's broker.
      const { fastTransport } = this.#target.options;
      this.#target = new Nodes({ url: this.#redirect, fastTransport }, {});
      this.#lineages = this.#newLineages();
    }
    return this.#target;
  }

  #newLineages(): Lineages {
    return new Lineages(this.#rejectsRetired, (message) => this.warn(message));
  }

  get lineages(): Lineages {
    return this.#lineages;
  }

  /** What another thread needs to reach the same brokers, without variables. */
  get options(): ClientOptions {
    return {
      ...this.#nodes.options,
      timeout: this.timeoutMillis,
      rejectRetired: this.#rejectsRetired,
    };
  }

  /** Retries on all nodes until one serves the call, or the timeout ends. */
  async call<T>(method: string, path: string, call: Call): Promise<T> {
    if (method !== "GET") refuseUnderCheck();
    const body = typeof call.body === "object" ? JSON.stringify(call.body) : (call.body ?? "");
    const timeout = call.timeoutMillis ?? this.timeoutMillis;
    const waitUntil = performance.now() + (call.waitMillis ?? 0);
    let deadline = Math.min(waitUntil + timeout, call.deadline ?? Infinity);
    let outcomeUnknown = false;
    let refusal: UnavailableError | undefined; // the last one by a broker, or a redirect
    const untrusted = new Set<Node>();
    const nodes = this.#nodes;

    for (let attempt = 1; ; attempt++) {
      const node = nodes.current;
      const token = nodes.token.current();
      const began = performance.now();
      // A retry that waited beyond the deadline would look like an outage.
      const wait = Math.ceil(
        Math.max(0, Math.min(waitUntil - began, attempt === 1 ? Infinity : (deadline - began) / 2)),
      );
      const target = withQuery(path, wait > 0 ? { wait: `${wait}ms`, ...call.query } : call.query);
      const { turn } = node.pool;
      const limit = call.answerMillis ?? Math.min(deadline - began, wait + answerMillis);
      try {
        const answer = await this.#send(node, token, method, target, body, call, limit);
        nodes.served = true;
        nodes.token.wasAccepted = true;
        return answer as T;
      } catch (cause) {
        if (call.signal?.aborted) call.onUnknown?.();
        call.signal?.throwIfAborted();
        if (!(cause instanceof MortarMQError)) throw cause;
        if (cause.status === 401 && nodes.token.reread() !== token) continue;
        nodes.served ||= cause.status > 0 && !isForeign(cause);
        const error = asOutage(cause, nodes.served) ?? asLateRenewal(cause, nodes) ?? cause;
        // One node's bad certificate is no reason to give up the others.
        const oneBadNode = error.code === "TLS" && untrusted.add(node).size < nodes.all.length;
        if (error instanceof UnavailableError) {
          this.#lineages.onRefusal(node.origin, error);
          if (error.outcomeUnknown) call.onUnknown?.();
          outcomeUnknown ||= error.outcomeUnknown;
          error.outcomeUnknown = outcomeUnknown;
          if (isRedirect(error.status) || (error.status > 0 && !isForeign(error))) refusal = error;
        } else if (!oneBadNode) {
          throw withCallersStack(error);
        }
        nodes.moveOn(node, turn);

        // The time for a poll does not prolong retries that fail at once.
        if (attempt === 1) deadline = Math.min(deadline, performance.now() + timeout);
        const rounds = attempt / nodes.all.length;
        const pause = Number.isInteger(rounds)
          ? Math.min(25 * 2 ** rounds, 1000) * (0.5 + Math.random() / 2)
          : 0;
        if (
          (call.unsafe && outcomeUnknown) ||
          performance.now() + pause + tryMillisMin >= deadline
        ) {
          // The last try is cut short, so an earlier answer says more.
          throw withCallersStack(
            refusal && error.code === "UNREACHABLE" ? unavailable(refusal, outcomeUnknown) : error,
          );
        }
        await sleep(pause, undefined, { signal: call.signal }).catch(() =>
          call.signal?.throwIfAborted(),
        );
      }
    }
  }

  /** The address of the node that has last served. */
  get currentUrl(): string {
    const { origin, prefix } = this.#nodes.current;
    return origin + prefix;
  }

  /** Makes one try to read an event stream, at the node that has last served. */
  follow(path: string, signal: AbortSignal): AsyncIterable<Uint8Array> {
    const { current } = this.#nodes;
    const token = this.#nodes.token.current();
    const { rejected } = this.#lineages;
    const headers = {
      ...(token && { authorization: `Bearer ${token}` }),
      ...(rejected && { "mortarmq-reject-lineages": rejected }),
    };
    return current.pool.follow({ method: "GET", path: current.prefix + path, headers }, signal);
  }

  /** Sends further requests to the next node. */
  moveOn(): void {
    this.#nodes.moveOn();
  }

  /** Runs `use`, and if the queue is missing creates it and runs `use` again. */
  async withQueue<T>(path: string, use: () => Promise<T>, signal?: AbortSignal): Promise<T> {
    // The queue may be deleted again just after its creation.
    for (let creations = 0; ; creations++) {
      try {
        return await use();
      } catch (error) {
        const isMissing = error instanceof NotFoundError && error.code === "UNKNOWN_TOPIC";
        if (!isMissing || creations === creationsMax) throw error;
        const call = { expect: "settings", body: this.queueSpec(path), signal };
        await this.declare("PUT", path, call).catch((refusal: unknown) => {
          throw refusal instanceof AuthError ? error : refusal;
        });
      }
    }
  }

  /** Sends a body that may have an app's settings. A broker that lacks a history or max_started gets all others. */
  async declare<T>(method: string, path: string, call: Call & { body?: object }): Promise<T> {
    try {
      return await this.call(method, path, call);
    } catch (error) {
      const all = (call.body as { settings?: Record<string, unknown> } | undefined)?.settings ?? {};
      const lacksLimit = /"max_started" is no setting|max_started needs format version/;
      if (all.max_started !== undefined && lacksLimit.test(String(error))) {
        this.strictness.warn({
          place: "max_started",
          problem: "it is not in force",
          cure: "it needs a broker with format version 11, so upgrade that, and then sync",
        });
        const body = { ...(call.body as object), settings: { ...all, max_started: undefined } };
        return this.declare(method, path, { ...call, body });
      }
      const lacks = (name: string) =>
        all[name] !== undefined &&
        (needsNewerBroker(error) || String(error).includes(`"${name}" is no setting`));
      if (all.history_steps !== undefined && (lacks("history_steps") || lacks("history_ms"))) {
        this.strictness.warn({
          place: "historySteps",
          problem: "this broker keeps no steps in its history",
          cure: "it needs format version 8",
        });
        const body = { ...(call.body as object), settings: { ...all, history_steps: undefined } };
        return this.declare(method, path, { ...call, body });
      }
      if (!lacks("history_ms")) throw error;
      const settings = { ...all, history_ms: undefined };
      this.strictness.warn({
        place: "history",
        problem: "this broker keeps no history",
        cure: `it ${needsFormat7}`,
      });
      return this.declare(method, path, { ...call, body: { ...(call.body as object), settings } });
    }
  }

  #send(
    node: Node,
    token: string,
    method: string,
    path: string,
    body: string,
    call: Call,
    limitMillis: number,
  ): Promise<unknown> {
    const { origin, prefix, pool } = node;
    const { signal } = call;
    const headers: Request["headers"] = {
      "content-type": "application/json",
      "content-length": Buffer.byteLength(body),
    };
    Object.assign(headers, call.headers);
    if (token) headers.authorization = `Bearer ${token}`;
    const lineages = this.#lineages;
    if (lineages.rejected) headers["mortarmq-reject-lineages"] = lineages.rejected;
    if (call.idempotencyKey) headers["idempotency-key"] = call.idempotencyKey;
    // The publisher waits for room itself.
    if (path.endsWith("/batch")) headers["mortarmq-quota"] = "refuse";
    // The broker holds a publish for 15 s. Ask it to say why before this call gives up, unless
    // whole seconds would cost too much of the time.
    const hold = Math.floor(limitMillis / 1000 - 0.5);
    if (hold >= 3 && hold < 15 && path.endsWith("/batch")) headers.prefer = `wait=${hold}`;

    return new Promise((resolve, reject) => {
      signal?.throwIfAborted();
      const exchange = pool.send(
        { method, path: prefix + path, headers, body },
        {
          onAnswer(status, text, { location, lineage }) {
            end();
            const answer =
              location && isRedirect(status)
                ? redirectError(origin, status, location)
                : parseAnswer(origin, status, text, call);
            if (answer instanceof MortarMQError) reject(answer);
            else resolve(answer);
            lineages.onResponse(origin, status, lineage);
          },
          onError(cause) {
            end();
            reject(networkError(origin, cause, exchange.connected));
          },
        },
      );
      let ended = false;
      const abort = () => exchange.abort(new Error("the call is aborted"));
      signal?.addEventListener("abort", abort);
      // After a blocked event loop, timers run before the sockets are read.
      const giveUp = () =>
        setImmediate(() => ended || exchange.abort(new Error("no answer in time")));
      const timer = setTimeout(giveUp, limitMillis);
      const connectTimer = exchange.connected
        ? undefined
        : setTimeout(() => setImmediate(() => exchange.connected || giveUp()), connectMillis);
      const end = () => {
        ended = true;
        clearTimeout(timer);
        clearTimeout(connectTimer);
        signal?.removeEventListener("abort", abort);
      };
    });
  }

  close(): void {
    this.#target.close();
  }
}

/** Escapes a name for a path. An empty one would address its collection. */
export function segment(what: string, name: string): string {
  if (typeof name !== "string" || name === "") {
    throw invalid(`${what} must be a string that is not empty`);
  }
  // A proxy would resolve the dots, even escaped, and a cancel could become the delete of a queue.
  if (name === "." || name === "..") throw invalid(`${what} cannot be "${name}"`);
  return encodeURIComponent(name);
}

export function queuePath(name: string): string {
  return `/v1/topics/${segment("the name of a queue", name)}`;
}

/** Returns the path of a group below that of its topic. */
export function groupTail(group: string): string {
  return `/groups/${segment("the name of a group", group)}`;
}

export function withQuery(path: string, query: Call["query"]): string {
  if (!query) return path;
  let search = "";
  for (const name of Object.keys(query)) {
    const value = query[name];
    if (value !== undefined) search += `${search ? "&" : "?"}${name}=${encodeURIComponent(value)}`;
  }
  return path + search;
}

function networkError(
  origin: string,
  cause: NodeJS.ErrnoException,
  connected: boolean,
): MortarMQError {
  const reason = cause.message.trim() || cause.code;
  if (/CERT|SSL|TLS|EPROTO|SIGNATURE|ISSUER/.test(cause.code ?? "")) {
    const advice = "for a private authority, set caFile or MORTARMQ_TLS_CA_FILE";
    return Object.assign(
      new AuthError("TLS", `TLS with ${origin} has failed: ${reason} (${advice})`),
      { cause },
    );
  }
  return Object.assign(
    new UnavailableError("UNREACHABLE", `no broker answers at ${origin}: ${reason}`),
    { cause, outcomeUnknown: connected },
  );
}

function isRedirect(status: number): boolean {
  return status >= 300 && status < 400;
}

/** A redirect is not followed, because the token would go along. */
function redirectError(origin: string, status: number, location: string): MortarMQError {
  // Its user, password and query may be secrets.
  const target = location
    .replace(/[?#].*/s, "")
    .replace(/\/\/[^/]*@/, "//")
    .slice(0, 200);
  const message =
    `${origin} has answered ${status} with the Location ${printable(JSON.stringify(target))}: ` +
    "redirects are not followed, so set url to the address that serves the broker";
  return new MortarMQError(`HTTP_${status}`, message, status);
}

// How a broker before 0.4.0 refuses this client.
const tooOld = /unknown (field "|path "\/v1\/topics\/|parameter "worker")/;
const lacksTasks =
  /unknown (field|parameter) "(task|attempts|backoff|backoff_max|expires|decline)"/;
const lacksWorkflows = /unknown (path "[^"]*\/(save|spawn|wait|signal)"|parameter "skip_failed")/;
const lacksStreams = /unknown (path "[^"]*\/stream\/(page|url)"|field "stream")/;
const lacksCosts = /unknown (path "[^"]*\/(limits?|debt)"|field "(cost|free_wakes|inherit_key)")/;
const lacksQuestions = /unknown (path "[^"]*\/questions"|field "question")/;
const lacksGroups =
  /unknown (path "[^"]*\/(groups(\/[^"]*)?|dead|dead\/retry)"|parameter "(must_exist|order|group)")/;
const needsFormat7 = "needs a broker with format version 7";
const lacksFormat7 = [
  /unknown path "[^"]*\/(step|restart|status|history)"/,
  /unknown field "(on_dead|on_cancel|if_running|signal)"/,
  /unknown parameter "(from_step|text|error|since|until|count)"/,
];

function withAdvice(message: string): string {
  if (lacksGroups.test(message)) {
    return "subscribers and this use of a group need a broker of 0.10.0: upgrade it";
  }
  if (lacksQuestions.test(message)) return `${message}; this needs a broker of release 0.9.0`;
  if (lacksCosts.test(message)) return `${message}; ${needsCosts}`;
  if (lacksStreams.test(message)) return `${message}; ${needsStreams}`;
  if (lacksWorkflows.test(message)) return `${message}; workflows need a broker newer than 0.4.0`;
  if (lacksTasks.test(message)) {
    return `${message}; tasks and a job's own options need a broker newer than 0.4.0`;
  }
  return tooOld.test(message) ? `${message}; this client needs MortarMQ 0.4.0 or later` : message;
}

const proxyAdvice =
  ": a proxy in front of the broker limits the size of requests, such as nginx with client_max_body_size";

function parseAnswer(
  origin: string,
  status: number,
  text: string,
  { expect, hasValues }: Call,
): object {
  try {
    const answer = (hasValues ? parseJSON(text) : JSON.parse(text)) as Record<string, unknown>;
    const { code, name, message, items } = answer;
    if (status < 300) {
      const fields = Array.isArray(expect) ? expect : [expect];
      const isExpected =
        typeof expect === "number"
          ? Array.isArray(items) && items.length === expect
          : fields.length === 0 || fields.some((field) => field in answer);
      if (isExpected) return answer;
    } else if (
      typeof code === "string" &&
      /^[\dA-F]{4}$/.test(code) &&
      typeof name === "string" &&
      typeof message === "string"
    ) {
      if (lacksFormat7.some((pattern) => pattern.test(message))) {
        const advice = `${message}; this ${needsFormat7}`;
        return fromWire({ name, message: advice, reason: "format_version" }, status);
      }
      return fromWire({ ...answer, name, message: withAdvice(message) }, status);
    }
  } catch {
    // It is no object of JSON.
  }
  const message =
    `${origin} has answered ${status} ` +
    `${JSON.stringify(text.trim().slice(0, 200))}, which is not a broker's answer` +
    (status === 413 ? proxyAdvice : "");
  return fromWire({ name: `HTTP_${status}`, message }, status);
}

/** A proxy has answered, or another kind of server. */
export function isForeign(error: MortarMQError): boolean {
  return error.code.startsWith("HTTP_");
}

/**
 * Returns an UnavailableError for a refusal that is not the broker's, unless a retry is pointless.
 */
function asOutage(error: MortarMQError, served: boolean): UnavailableError | undefined {
  if (!isForeign(error) && error.code !== "TLS") return undefined;
  const isTooLarge = [413, 414, 431].includes(error.status);
  // At the first contact these point to a wrong scheme, token or authority.
  const isMisconfigured = !served && (error instanceof AuthError || error.status === 400);
  if (isTooLarge || isMisconfigured) return undefined;
  return unavailable(error, isForeign(error));
}

/** Turns a 401 into an outage, through which workers keep their jobs, if a new token is due. */
function asLateRenewal(error: MortarMQError, nodes: Nodes): UnavailableError | undefined {
  if (!nodes.token.awaitsRenewal(error)) return undefined;
  const message = `${error.message}; tokenFile has no newer token yet`;
  return new UnavailableError(error.code, message, error.status);
}
