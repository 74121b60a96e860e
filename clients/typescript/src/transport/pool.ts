import http from "node:http";
import https from "node:https";
import net from "node:net";
import tls, { type ConnectionOptions } from "node:tls";
import { silenceMillis } from "../common/stream-events.js";
import { Addresses } from "./addresses.js";
import { Connection, idleMillis, IdleSince, type Exchange, type Listener } from "./connection.js";

/** An HTTP request. The path must already be escaped, and each header must be one line of ASCII. */
export interface Request {
  method: string;
  path: string;
  headers: Record<string, string | number>;
  body: string;
}

/**
 * The connections to one node. They are plain sockets by default, because for a single publish
 * node:http takes longer than all the rest of the library. undici is slower too: see "The HTTP
 * client in TypeScript" in docs/design/libraries.md.
 */
export class Pool {
  readonly #authority: string;
  readonly #address: { host: string; port: number };
  readonly #tls: ConnectionOptions | undefined;
  /**
   * The option `fastTransport`. If it is undefined, each request checks whether `http.request` is
   * mocked, because that can change.
   */
  readonly #isFast: boolean | undefined;
  readonly #sockets = new Set<net.Socket>();
  readonly #addresses = new Addresses();
  /**
   * The socket option that rotates through a host's addresses. It is empty outside Node, because
   * other runtimes treat `lookup` differently.
   */
  readonly #lookup = isNode() ? { lookup: this.#addresses.lookup } : {};
  #idle: Connection[] = [];
  #agent: http.Agent | undefined;
  /** When each socket of the node:http agent became idle. */
  readonly #idleSince = new WeakMap<net.Socket, IdleSince>();
  readonly #turns = new WeakMap<net.Socket, number>();

  constructor(url: URL, tlsOptions: ConnectionOptions, isFast: boolean | undefined) {
    this.#isFast = isFast;
    const host = url.hostname.replace(/^\[|\]$/g, "");
    this.#authority = url.host;
    this.#tls =
      url.protocol === "https:"
        ? { ...(!net.isIP(host) && { servername: host }), ...tlsOptions }
        : undefined;
    this.#address = { host, port: Number(url.port || (this.#tls ? 443 : 80)) };
  }

  send(request: Request, listener: Listener): Exchange {
    const isFast = this.#isFast ?? isNodesOwn((this.#tls ? https : http).request);
    if (!isFast) return this.#sendWithAgent(request, listener);
    let head = `${request.method} ${request.path} HTTP/1.1\r\n`;
    head += `host: ${this.#authority}\r\nconnection: keep-alive\r\n`;
    for (const name of Object.keys(request.headers)) {
      head += `${name}: ${request.headers[name]}\r\n`;
    }
    while (this.#idle.at(-1)?.idleSince?.isStale) this.#idle.pop()!.close();
    const connection =
      this.#idle.pop() ?? new Connection((onread) => this.#connect(onread), this.#idle);
    connection.send(`${head}\r\n${request.body}`, listener);
    return connection;
  }

  #connect(onread: net.OnReadOpts): net.Socket {
    const options = { ...this.#address, ...this.#lookup, onread };
    const socket: net.Socket = this.#tls
      ? tls.connect({ ...this.#tls, ...options })
      : net.connect(options);
    this.#sockets.add(socket);
    return socket.on("close", () => this.#sockets.delete(socket));
  }

  /** Yields the body of an event stream, until it ends, fails or falls silent. */
  async *follow(request: Omit<Request, "body">, signal: AbortSignal): AsyncGenerator<Uint8Array> {
    const sent = this.#request({ ...request, signal, timeout: silenceMillis });
    sent.on("timeout", () => sent.destroy());
    try {
      const response = await new Promise<http.IncomingMessage>((resolve, reject) => {
        sent.on("response", resolve).on("error", reject).end();
      });
      if (response.headers["content-type"]?.startsWith("text/event-stream")) yield* response;
    } catch {
      // Ignore the error. If it persists, the reader's next ordinary request reports it.
    } finally {
      sent.destroy();
    }
  }

  #request(options: http.RequestOptions): http.ClientRequest {
    const module = this.#tls ? https : http;
    if (!this.#agent) {
      this.#agent = new module.Agent({ keepAlive: true, timeout: idleMillis, ...this.#tls });
      this.#agent.on("free", (socket: net.Socket) => this.#idleSince.set(socket, new IdleSince()));
    }
    const { turn } = this;
    for (const socket of Object.values(this.#agent.freeSockets ?? {}).flat()) {
      if (!socket) continue;
      if (this.#idleSince.get(socket)?.isStale || this.#turns.get(socket) !== turn) {
        socket.destroy();
      }
    }
    const { host: hostname, port } = this.#address;
    const request = module.request({
      ...options,
      ...this.#lookup,
      protocol: this.#tls ? "https:" : "http:",
      hostname,
      port,
      agent: this.#agent,
    });
    return request.on("socket", (socket) => this.#turns.set(socket, turn));
  }

  #sendWithAgent({ body, ...options }: Request, listener: Listener): Exchange {
    const request = this.#request(options);
    const exchange = { connected: false, abort: (error: Error) => request.destroy(error) };
    request.on("error", listener.onError);
    request.on("socket", (socket) => {
      exchange.connected = !socket.connecting;
      if (socket.connecting) socket.once("connect", () => (exchange.connected = true));
    });
    request.on("response", (response) => {
      const chunks: Buffer[] = [];
      response.on("error", listener.onError);
      response.on("data", (chunk: Buffer) => chunks.push(chunk));
      response.on("end", () =>
        listener.onAnswer(response.statusCode!, Buffer.concat(chunks).toString(), {
          location: response.headers.location,
          lineage: response.headers["mortarmq-lineage"]?.toString(),
        }),
      );
    });
    request.end(body);
    return exchange;
  }

  get turn(): number {
    return this.#addresses.turn;
  }

  /**
   * Sends further requests to the host's next IP address after a failure. `turn` is the address
   * rotation count when the failed request was sent.
   */
  moveOn(turn: number): void {
    if (!this.#addresses.moveOn(turn)) return;
    for (const connection of this.#idle.splice(0)) connection.close();
    // Use a new list. Busy connections to the old address return to the old list, and time out
    // there.
    this.#idle = [];
  }

  /** Closes all connections. Requests in flight fail, and later requests connect again. */
  close(): void {
    this.#idle.length = 0;
    for (const socket of this.#sockets) socket.destroy();
    this.#agent?.destroy();
  }
}

function isNode(): boolean {
  return Boolean(process.versions.llhttp) && !process.versions.bun && !process.versions.deno;
}

const verdicts = new WeakMap<object, boolean>();

/**
 * Reports whether `request` is Node's unmodified `http.request` or `https.request`. Only then are
 * plain sockets used. Mocks, tracers and proxy agents replace the function, and must see the
 * library's requests. Other runtimes have their own version, and their sockets behave differently.
 * If a Node release changes the function's source, only speed is lost.
 */
function isNodesOwn(request: object): boolean {
  if (!verdicts.has(request)) {
    const source = Function.prototype.toString.call(request);
    verdicts.set(
      request,
      isNode() && /^function request\(.*(new |ReflectConstruct\()ClientRequest\b/s.test(source),
    );
  }
  return verdicts.get(request)!;
}
