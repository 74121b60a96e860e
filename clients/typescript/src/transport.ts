import { readFileSync } from "node:fs";
import http from "node:http";
import https from "node:https";
import { setTimeout as sleep } from "node:timers/promises";
import { urlToHttpOptions } from "node:url";
import { millis, type Duration } from "./duration.js";
import { AuthError, fromWire, invalid, MortarMQError, NotFoundError, UnavailableError, withCallersStack, type WireError } from "./errors.js";

export interface ClientOptions {
  /** The HTTP ports of the nodes. Default: `MORTARMQ_URL`, with commas between addresses, or `http://127.0.0.1:7180`. */
  url?: string | string[];
  /** Default: `MORTARMQ_TOKEN`. */
  token?: string;
  /** Is read again when the broker refuses its token. Default: `MORTARMQ_TOKEN_FILE`. */
  tokenFile?: string;
  /** The authorities to trust in place of Node's, in PEM. Default: `MORTARMQ_TLS_CA_FILE`. */
  caFile?: string;
  /** A client certificate. Default: `MORTARMQ_TLS_CERT_FILE`. */
  certFile?: string;
  /** Its key. Default: `MORTARMQ_TLS_KEY_FILE`. */
  keyFile?: string;
  /** The name that the broker's certificate must have, if not the host. Default: `MORTARMQ_TLS_SERVER_NAME`. */
  serverName?: string;
  /** How long a call is retried while no broker serves it. Default 60 s. */
  timeout?: Duration;
}

export interface Call {
  query?: Record<string, string | number | undefined>;
  /** JSON, or an object to write as JSON. */
  body?: string | object;
  idempotencyKey?: string;
  /** How long the broker may hold a long poll. */
  waitMillis?: number;
  /** Replaces the client's timeout. */
  timeoutMillis?: number;
  /** How long a try stays open, even beyond the timeout. */
  answerMillis?: number;
  /** A repeat could have a second effect. */
  unsafe?: boolean;
  signal?: AbortSignal;
}

/** The answer to a batch, an ack, a nack or an extend. */
export interface Outcomes<T = object> {
  items: (T & { error?: WireError })[];
}

const connectMillis = 3000;
// A node holds a request for up to 15 s during an election.
const answerMillis = 20_000;

/** Sends requests to one node, and moves on to the next when that fails. */
export class Transport {
  /** With the variables filled in, so that another thread can make its own. */
  readonly options: ClientOptions;
  readonly timeoutMillis: number;
  readonly #nodes: { origin: string; prefix: string; target: http.RequestOptions; agent: http.Agent }[];
  #current = 0;
  #token: string;

  constructor(options: ClientOptions) {
    const env = process.env;
    const { caFile = env.MORTARMQ_TLS_CA_FILE, certFile = env.MORTARMQ_TLS_CERT_FILE, keyFile = env.MORTARMQ_TLS_KEY_FILE, timeout = "60s" } = options;
    const { url = env.MORTARMQ_URL || "127.0.0.1:7180", serverName = env.MORTARMQ_TLS_SERVER_NAME } = options;
    const hasToken = options.token !== undefined || options.tokenFile !== undefined;
    const { token, tokenFile } = hasToken ? options : { token: env.MORTARMQ_TOKEN, tokenFile: env.MORTARMQ_TOKEN_FILE };
    this.options = { url, token, tokenFile, caFile, certFile, keyFile, serverName, timeout };
    this.timeoutMillis = millis("timeout", timeout, 1);
    this.#token = this.#readToken();

    const tls = { ca: read("caFile", caFile), cert: read("certFile", certFile), key: read("keyFile", keyFile), ...(serverName && { servername: serverName }) };
    // A value that is not understood must not send the token in clear.
    const wantsTLS = !/^(|0|f|false)$/i.test(env.MORTARMQ_TLS ?? "");
    const scheme = wantsTLS || caFile || certFile || serverName ? "https" : "http";
    // An idle socket does not keep the process alive.
    const pool = { keepAlive: true, timeout: 60_000 };
    this.#nodes = String(url).split(",").map((text) => {
      const full = text.includes("://") ? text : `${scheme}://${text.trim()}`;
      const parsed = URL.canParse(full) ? new URL(full) : undefined;
      if (!parsed || !/^https?:$/.test(parsed.protocol)) {
        throw invalid(`url must be the broker's HTTP port, such as http://127.0.0.1:7180, not ${JSON.stringify(text)}`);
      }
      const { protocol, hostname, port } = urlToHttpOptions(parsed);
      const agent = protocol === "https:" ? new https.Agent({ ...pool, ...tls }) : new http.Agent(pool);
      return { origin: parsed.origin, prefix: parsed.pathname.replace(/\/$/, ""), target: { protocol, hostname, port }, agent };
    });
  }

  #readToken(): string {
    const token = (this.options.token || read("tokenFile", this.options.tokenFile) || "").trim();
    if (/[^ -~]/.test(token)) throw invalid("the token must be one line of ASCII");
    return token;
  }

  /** Retries on all nodes until one serves the call, or the timeout ends. */
  async call<T>(method: string, path: string, call: Call = {}): Promise<T> {
    const query = Object.entries(call.query ?? {}).flatMap(([name, value]) => (value === undefined ? [] : `${name}=${encodeURIComponent(value)}`));
    const target = query.length > 0 ? `${path}?${query.join("&")}` : path;
    const body = typeof call.body === "object" ? JSON.stringify(call.body) : call.body;
    const wait = call.waitMillis ?? 0;
    let deadline = performance.now() + wait + (call.timeoutMillis ?? this.timeoutMillis);
    let outcomeUnknown = false;
    const untrusted = new Set<number>();

    for (let attempt = 1; ; attempt++) {
      const node = this.#current;
      const token = this.#token;
      const began = performance.now();
      const limit = call.answerMillis ?? Math.min(deadline - began, wait + answerMillis);
      try {
        return (await this.#send(node, method, target, body, call, limit)) as T;
      } catch (error) {
        call.signal?.throwIfAborted();
        if (error instanceof AuthError && error.status === 401) {
          this.#token = this.#readToken();
          if (this.#token !== token) continue;
        }
        // One node's bad certificate is no reason to give up the others.
        const oneBadNode = error instanceof AuthError && error.code === "TLS" && untrusted.add(node).size < this.#nodes.length;
        if (error instanceof UnavailableError) {
          outcomeUnknown ||= error.outcomeUnknown;
          error.outcomeUnknown = outcomeUnknown;
        } else if (!oneBadNode) {
          throw withCallersStack(error);
        }
        if (this.#current === node) this.moveOn();

        // The time for a poll does not prolong retries that fail at once.
        if (attempt === 1) deadline -= Math.max(0, wait - (performance.now() - began));
        const rounds = attempt / this.#nodes.length;
        const pause = Number.isInteger(rounds) ? Math.min(25 * 2 ** rounds, 1000) * (0.5 + Math.random() / 2) : 0;
        if ((call.unsafe && outcomeUnknown) || performance.now() + pause + 50 >= deadline) throw withCallersStack(error);
        await sleep(pause, undefined, { signal: call.signal }).catch(() => call.signal?.throwIfAborted());
      }
    }
  }

  /** Sends further requests to the next node. */
  moveOn(): void {
    this.#current = (this.#current + 1) % this.#nodes.length;
  }

  /** Runs `use`, and if the queue is missing creates it and runs `use` again. */
  async withQueue<T>(path: string, use: () => Promise<T>, signal?: AbortSignal): Promise<T> {
    try {
      return await use();
    } catch (error) {
      if (!(error instanceof NotFoundError && error.code === "UNKNOWN_TOPIC")) throw error;
      await this.call("PUT", path, { body: { queue: true }, signal }).catch((refusal: unknown) => {
        throw refusal instanceof AuthError ? error : refusal;
      });
      return use();
    }
  }

  #send(node: number, method: string, path: string, body: string | undefined, call: Call, limitMillis: number): Promise<unknown> {
    const { origin, prefix, target, agent } = this.#nodes[node]!;
    const headers: http.OutgoingHttpHeaders = { "content-type": "application/json", "content-length": Buffer.byteLength(body ?? "") };
    if (this.#token) headers.authorization = `Bearer ${this.#token}`;
    if (call.idempotencyKey) headers["idempotency-key"] = call.idempotencyKey;

    return new Promise((resolve, reject) => {
      const request = http.request({ ...target, agent, method, path: prefix + path, headers, signal: call.signal });
      let connected = false;
      // After a blocked event loop, timers run before the sockets are read.
      const giveUp = () => setImmediate(() => request.destroy(new Error("no answer in time")));
      const timer = setTimeout(giveUp, limitMillis);
      const fail = (cause: NodeJS.ErrnoException) => {
        clearTimeout(timer);
        reject(networkError(origin, cause, connected));
      };
      request.on("error", fail);
      request.on("socket", (socket) => {
        connected = !socket.connecting;
        if (connected) return;
        const connectTimer = setTimeout(() => setImmediate(() => connected || giveUp()), connectMillis).unref();
        socket.once("connect", () => {
          connected = true;
          clearTimeout(connectTimer);
        });
      });
      request.on("response", (response) => {
        const chunks: Buffer[] = [];
        response.on("error", fail);
        response.on("data", (chunk: Buffer) => chunks.push(chunk));
        response.on("end", () => {
          clearTimeout(timer);
          const answer = parseAnswer(origin, response.statusCode!, Buffer.concat(chunks).toString());
          if (answer instanceof MortarMQError) reject(answer);
          else resolve(answer);
        });
      });
      request.end(body);
    });
  }

  close(): void {
    for (const node of this.#nodes) node.agent.destroy();
  }
}

/** Escapes a name for a path. An empty one would address its collection. */
export function segment(what: string, name: string): string {
  if (typeof name !== "string" || name === "") throw invalid(`${what} must be a string that is not empty`);
  // A proxy would resolve the dots, even escaped, and a cancel could become the delete of a queue.
  if (name === "." || name === "..") throw invalid(`${what} cannot be "${name}"`);
  return encodeURIComponent(name);
}

function read(option: string, file: string | undefined): string | undefined {
  try {
    return file ? readFileSync(file, "utf8") : undefined;
  } catch (error) {
    throw invalid(`${option}: ${(error as Error).message}`);
  }
}

function networkError(origin: string, cause: NodeJS.ErrnoException, connected: boolean): MortarMQError {
  const reason = cause.message.trim() || cause.code;
  if (/CERT|SSL|TLS|EPROTO|SIGNATURE|ISSUER/.test(cause.code ?? "")) {
    const advice = "for a private authority, set caFile or MORTARMQ_TLS_CA_FILE";
    return Object.assign(new AuthError("TLS", `TLS with ${origin} has failed: ${reason} (${advice})`), { cause });
  }
  return Object.assign(new UnavailableError("UNREACHABLE", `no broker answers at ${origin}: ${reason}`), { cause, outcomeUnknown: connected });
}

function parseAnswer(origin: string, status: number, text: string): object {
  try {
    const answer = JSON.parse(text) as Partial<WireError>;
    if (status < 300) return answer;
    if (typeof answer.name === "string" && typeof answer.message === "string") return fromWire(answer as WireError, status);
  } catch {
    // A proxy has answered, or another kind of server.
  }
  const error = fromWire({ name: `HTTP_${status}`, message: `${origin} has answered ${status} ${JSON.stringify(text.trim().slice(0, 200))}` }, status);
  if (error instanceof UnavailableError) error.outcomeUnknown = true;
  return error;
}
