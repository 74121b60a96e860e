// The events of a job's stream. Browsers run this file too, so it imports nothing.

/** A value that a job has written. */
export interface StreamChunk<V = unknown> {
  type: "chunk";
  cursor: string;
  value: V;
  /** A reset with this span takes the chunk back. */
  span: number;
  /** The step that wrote it. */
  step?: string;
  /** The id of the child that wrote it. */
  child?: string;
  /** The position of that child in its `map`. 0 is left out. */
  index?: number;
}

/**
 * A `reset` takes back the chunks of its span, or all if it has none. A `gap` says that chunks are
 * missing. A reader can resume after any event's `cursor`.
 */
export type StreamEvent<V = unknown> =
  | StreamChunk<V>
  | { type: "reset"; cursor: string; span?: number }
  | { type: "status"; cursor: string; key: string; value: unknown }
  | { type: "gap"; cursor: string }
  | { type: "end"; cursor: string; state: "done" | "dead" | "cancelled" | "forgotten" };

/** The budget that a job waits for. */
export interface StreamBudget {
  /** Whose budget it is: that of the job's key, or that of its whole queue. */
  scope: "key" | "queue";
  /** The earliest time at which the job continues, in RFC 3339. A paused key has none. */
  until?: string;
  paused?: boolean;
}

/** Begins or changes a wait for a budget. Without `budget`, the wait is over. */
export interface BudgetEvent {
  type: "budget";
  budget?: StreamBudget;
}

/** A stream without events has a comment every 15 s. After this time, its connection is dead. */
export const silenceMillis = 35_000;

/**
 * Appends the event if it is a chunk, and removes the void chunks if it is a reset.
 *
 * @param chunks - The chunks so far. The array is changed in place.
 * @param event - The next event of the stream.
 */
export function applyEvent<V>(chunks: StreamChunk<V>[], event: StreamEvent<V>): void {
  if (event.type === "chunk") chunks.push(event);
  if (event.type !== "reset") return;
  for (const chunk of chunks.splice(0)) {
    if (event.span && chunk.span !== event.span) chunks.push(chunk);
  }
}

/**
 * Returns a function that takes the next bytes of a response, and returns the events that they
 * complete. The broker puts each whole event into one line of data.
 */
export function eventParser<V>(
  parse: (json: string) => unknown,
): (bytes: Uint8Array) => (StreamEvent<V> | BudgetEvent)[] {
  const decoder = new TextDecoder();
  let rest = "";
  return (bytes) => {
    const lines = (rest + decoder.decode(bytes, { stream: true })).split("\n");
    rest = lines.pop()!;
    const events = lines
      .filter((line) => line.startsWith("data:"))
      .map((line) => parse(line.slice("data:".length)) as StreamEvent<V> | BudgetEvent);
    // A failure has no cursor. If it lasts, the next request is refused with it.
    return events.filter((event) => "cursor" in event || event.type === "budget");
  };
}

/**
 * Returns the generator of `read`, whose signal aborts with `outer`, and at `return` or `throw`.
 * A plain generator queues those calls behind a pending `next`, which may wait for days.
 */
export function interruptible<T>(
  read: (reading: AbortController) => AsyncGenerator<T, void>,
  outer: AbortSignal | undefined,
): AsyncGenerator<T, void> {
  const reading = new AbortController();
  const abort = () => reading.abort(outer?.reason);
  let isClosed = false;
  async function* untilClosed(): AsyncGenerator<T, void> {
    outer?.throwIfAborted();
    outer?.addEventListener("abort", abort);
    try {
      yield* read(reading);
    } catch (error) {
      if (!isClosed || error !== reading.signal.reason) throw error;
    } finally {
      outer?.removeEventListener("abort", abort);
    }
  }
  const generator = untilClosed();
  for (const method of ["return", "throw"] as const) {
    const close = generator[method].bind(generator);
    generator[method] = (value: void) => {
      isClosed = true;
      reading.abort();
      return close(value);
    };
  }
  return generator;
}
