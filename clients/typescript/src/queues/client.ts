import { checkOptions } from "../common/options.js";
import type { ClientOptions } from "../transport/nodes.js";
import { Transport } from "../transport/transport.js";
import { Queue } from "./queue.js";

export const clientOptions = {
  url: 1,
  token: 1,
  tokenFile: 1,
  caFile: 1,
  certFile: 1,
  keyFile: 1,
  serverName: 1,
  timeout: 1,
  fastTransport: 1,
  rejectRetired: 1,
} as const;

/** Lets an App share the connections of its client. */
export const transports = new WeakMap<Client, Transport>();

/** A broker or a cluster. It connects on demand, and one serves a whole process. */
export class Client {
  readonly #transport: Transport;
  // Publishes share a batch only if they share their Queue.
  readonly #queues = new Map<string, Queue>();

  /**
   * Makes a client, without a request.
   *
   * @param options - Addresses and credentials. The `MORTARMQ_*` variables supply what is missing.
   */
  constructor(options: ClientOptions = {}) {
    checkOptions("Client", options, clientOptions);
    this.#transport = new Transport(options);
    transports.set(this, this.#transport);
  }

  /**
   * Names a queue, without a request. `T` is the type of its values and `R` that of its results.
   *
   * @param name - The name of the queue, which need not exist yet.
   */
  queue<T = unknown, R = unknown>(name: string): Queue<T, R> {
    const queue = this.#queues.get(name) ?? new Queue(this.#transport, name);
    this.#queues.set(name, queue);
    return queue as Queue<T, R>;
  }

  /** Closes the connections, but no workers. A process exits without it, too. */
  close(): void {
    this.#transport.close();
  }
}
