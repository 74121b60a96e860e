// Shows a job's stream in a web page. It needs nothing of Node.
/* oxlint-disable no-restricted-globals -- a browser has no node:timers */
import {
  applyEvent,
  eventParser,
  interruptible,
  silenceMillis,
  type StreamChunk,
  type StreamEvent,
} from "./common/stream-events.js";

export { applyEvent, type StreamChunk, type StreamEvent };

/** A stream so far, without the chunks that a retry has taken back. */
export interface StreamView<V = unknown> {
  chunks: StreamChunk<V>[];
  /** The chunks that are strings, joined. Show it as text, and never as HTML. */
  text: string;
  /** The newest values of the keys that the address shows. */
  status: Record<string, unknown>;
  /** Some chunks are missing. */
  hasGap: boolean;
  /** How the job has ended. It is undefined until then. */
  state?: (StreamEvent & { type: "end" })["state"];
}

const retryMillis = 1000;

/**
 * Yields a new view whenever the stream has changed, until its job ends. It reconnects after any
 * outage, whereas an EventSource gives up at a proxy's 502. It throws if the address is refused.
 *
 * @param url - The address from a handle's `streamUrl`.
 * @param options - When `signal` aborts, the connection closes and the loop throws.
 */
export function watchStream<V = unknown>(
  url: string,
  options: { signal?: AbortSignal } = {},
): AsyncGenerator<StreamView<V>, void> {
  return interruptible(({ signal }) => readViews<V>(url, signal), options.signal);
}

async function* readViews<V>(
  url: string,
  signal: AbortSignal,
): AsyncGenerator<StreamView<V>, void> {
  let view: StreamView<V> = { chunks: [], text: "", status: {}, hasGap: false };
  let query = "";
  for (;;) {
    for await (const events of connect<V>(url + query, signal)) {
      query = `?after=${events.at(-1)!.cursor}`;
      view = withEvents(view, events);
      yield view;
      if (view.state) return;
    }
    signal.throwIfAborted();
    await new Promise((resolve) => setTimeout(resolve, retryMillis * (0.5 + Math.random())));
  }
}

function withEvents<V>(last: StreamView<V>, events: StreamEvent<V>[]): StreamView<V> {
  const view = { ...last, chunks: [...last.chunks] };
  for (const event of events) {
    applyEvent(view.chunks, event);
    if (event.type === "status") view.status = { ...view.status, [event.key]: event.value };
    if (event.type === "gap") view.hasGap = true;
    if (event.type === "end") view.state = event.state;
  }
  view.text = view.chunks.map(({ value }) => (typeof value === "string" ? value : "")).join("");
  return view;
}

/** Yields the events of one connection, until that ends, fails or falls silent. */
async function* connect<V>(url: string, outer?: AbortSignal): AsyncGenerator<StreamEvent<V>[]> {
  outer?.throwIfAborted();
  const connection = new AbortController();
  const close = () => connection.abort();
  const unlessBroken = <T>(pending: Promise<T>) => {
    const timer = setTimeout(close, silenceMillis);
    return pending.catch(() => undefined).finally(() => clearTimeout(timer));
  };
  outer?.addEventListener("abort", close);
  try {
    const response = await unlessBroken(fetch(url, { signal: connection.signal }));
    if (!response || response.status >= 500 || [408, 429].includes(response.status)) return;
    if (!response.headers.get("content-type")?.startsWith("text/event-stream")) {
      const text = await unlessBroken(response.text());
      throw new Error(`the stream's address answers ${response.status}: ${text?.slice(0, 300)}`);
    }
    const reader = response.body!.getReader();
    const parse = eventParser<V>(JSON.parse);
    for (;;) {
      const part = await unlessBroken(reader.read());
      if (!part?.value) return;
      const events = parse(part.value);
      if (events.length > 0) yield events;
    }
  } finally {
    outer?.removeEventListener("abort", close);
    close();
  }
}
