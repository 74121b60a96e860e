// Every broker takes a write of this size. A larger chunk goes alone.
const batchChunksMax = 1000;
const batchBytesMax = 256 << 10;
/** With so many bytes unstored, a handler waits for the broker. */
const aheadBytesMax = 1 << 20;

/** Stores chunks. `first` is the number of those that the run has stored before. */
type Send = (first: number, chunks: string[]) => Promise<unknown>;

/**
 * Sends the chunks of one run to its job's stream.
 *
 * 1. One request is under way at a time, and what comes meanwhile forms the next.
 * 2. After a failure no chunk is added, and each flush rejects.
 */
export class StreamWriter {
  #hasFailed = false;
  readonly #send: Send;
  /** The newest batch, until its request begins. */
  #open: { chunks: string[]; bytes: number } | undefined;
  /** Resolves when the newest batch is stored. */
  #last = Promise.resolve();
  #stored = 0;
  #aheadBytes = 0;

  constructor(send: Send) {
    this.#send = send;
  }

  /** The size of the chunks that are not stored yet. */
  get aheadBytes(): number {
    return this.#aheadBytes;
  }

  get hasChunks(): boolean {
    return this.#stored > 0 || this.#aheadBytes > 0;
  }

  /** Returns a promise if the handler should wait. */
  add(chunk: string): Promise<void> | undefined {
    if (this.#hasFailed) return this.#last;
    const bytes = Buffer.byteLength(chunk);
    let batch = this.#open;
    if (!batch || batch.chunks.length === batchChunksMax || batch.bytes + bytes > batchBytesMax) {
      batch = this.#openBatch();
    }
    batch.chunks.push(chunk);
    batch.bytes += bytes;
    this.#aheadBytes += bytes;
    return this.#aheadBytes < aheadBytesMax ? undefined : this.#last;
  }

  /** Returns a promise unless all is stored. A neighbour that goes on writing does not prolong it. */
  flush(): Promise<void> | undefined {
    return this.#aheadBytes > 0 || this.#hasFailed ? this.#last : undefined;
  }

  /** Takes no further chunk. A flush rejects once the earlier ones are stored. */
  fail(error: Error): void {
    if (this.#hasFailed) return;
    this.#hasFailed = true;
    this.#last = this.#last.then(() => Promise.reject(error));
    this.#last.catch(() => {});
  }

  #openBatch(): { chunks: string[]; bytes: number } {
    const batch = { chunks: [], bytes: 0 };
    const store = async () => {
      if (this.#open === batch) this.#open = undefined;
      await this.#send(this.#stored, batch.chunks);
      this.#stored += batch.chunks.length;
      this.#aheadBytes -= batch.bytes;
    };
    this.#open = batch;
    this.#last = this.#last.then(store);
    this.#last.catch(() => (this.#hasFailed = true));
    return batch;
  }
}
