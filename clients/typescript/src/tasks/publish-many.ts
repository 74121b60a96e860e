// Publishes the items of an iterable in their order, with bounded memory.
import { invalid, MortarMQError } from "../common/errors.js";
import { isError } from "../common/log.js";
import { isPromise } from "../common/schema.js";
import { mayBeStoredDespite, type OnQueued } from "../queues/publisher.js";

/** Four full requests: while one is in flight, the next ones are ready. */
const itemsMax = 4000;
const charsMax = 4 << 20;
/** The broker's words about the one request that had the item. They are false for the whole call. */
const aboutRequest = /message \d+: (.*); none was published/;

/** Options for all items, or a function that returns those of each, such as its `key` and `id`. */
export type OptionsOfItems<Item, Options> =
  Options | ((item: Item, index: number) => Options | Promise<Options>);

/** `publishMany` has stopped, because of the `cause`. An item that it does not name is not stored. */
export class PublishManyError extends MortarMQError {
  override name = "PublishManyError";
  /** The number of items at the start that are all stored. */
  readonly stored: number;
  /** The indexes of the later items that are stored too. */
  readonly alsoStored: number[];
  /** The indexes of the items that may be stored. With an `id`, it is safe to repeat them. */
  readonly unknown: number[];

  /**
   * The library throws it. A test may make one too.
   *
   * @param cause - The error of a publish, of a validation or of the iterable.
   * @param items - What has become of the items.
   */
  constructor(cause: unknown, items: { stored: number; alsoStored: number[]; unknown: number[] }) {
    const { stored, alsoStored, unknown } = items;
    const reason = isError(cause) ? cause.message : String(cause);
    super(
      cause instanceof MortarMQError ? cause.code : "PUBLISH_STOPPED",
      `publishMany has stopped: the first ${stored} items and ${alsoStored.length} later ones are ` +
        `stored, and ${unknown.length} may be: ${reason.replace(aboutRequest, "$1")}`,
    );
    this.cause = cause;
    this.stored = stored;
    this.alsoStored = alsoStored;
    this.unknown = unknown;
  }
}

/** Resolves to the number of items. `publish` need not call `onQueued`, as for the outbox. */
export async function publishMany<Item, Options extends object>(
  items: Iterable<Item> | AsyncIterable<Item>,
  options: OptionsOfItems<Item, Options>,
  publish: (item: Item, options: Options, onQueued: OnQueued) => Promise<unknown>,
): Promise<number> {
  if (
    typeof items !== "object" ||
    !items ||
    !(Symbol.iterator in items || Symbol.asyncIterator in items)
  ) {
    throw invalid("publishMany takes an iterable or an async iterable, such as an array");
  }
  if (typeof options !== "function" && Reflect.get(options, "id")) {
    throw invalid("with one id, only the first item is stored: pass (item) => ({ id: ... })");
  }
  const window = new Window();
  try {
    for await (const item of items) {
      const given = typeof options === "function" ? options(item, window.count) : options;
      const own = isPromise(given) ? await given : given;
      // A publish may have failed while the iterable or the function for the options was busy.
      if (window.hasFailed) break;
      const isQueued = window.add((onQueued) => publish(item, own, onQueued));
      // Middleware or a schema may await something, and the next item must not overtake this one.
      if (!isQueued || window.isFull) await window.untilRoom();
      if (window.hasFailed) break;
    }
  } catch (error) {
    window.causes.push(error);
  }
  return window.finish();
}

/** The publishes of one `publishMany` that are in flight, and the failures so far. */
class Window {
  count = 0;
  /** Only the first is reported. */
  readonly causes: unknown[] = [];
  /** By index, for the items that are not known to be stored: whether they may be. */
  readonly #unstored = new Map<number, boolean>();
  #inFlight = 0;
  #chars = 0;
  #isLastQueued = true;
  #wake = () => {};

  get hasFailed(): boolean {
    return this.causes.length > 0;
  }

  get isFull(): boolean {
    return this.#inFlight >= itemsMax || this.#chars >= charsMax;
  }

  /** Starts a publish, and reports whether it already has its place in the order. */
  add(publish: (onQueued: OnQueued) => Promise<unknown>): boolean {
    const index = this.count++;
    let chars = 0;
    let stored: Promise<unknown> | undefined;
    const letNextStart = () => {
      if (index === this.count - 1) this.#isLastQueued = true;
      this.#wake();
    };
    const end = () => {
      this.#inFlight--;
      this.#chars -= chars;
      letNextStart();
    };
    const fail = async (error: unknown) => {
      this.causes.push(error);
      // Middleware may have thrown after the broker has stored the item.
      await (stored ?? Promise.reject(error)).catch((refusal: unknown) =>
        this.#unstored.set(index, mayBeStoredDespite(refusal)),
      );
      end();
    };
    this.#inFlight++;
    this.#isLastQueued = false;
    publish((size, answer) => {
      chars += size;
      this.#chars += size;
      stored = answer;
      letNextStart();
    }).then(end, fail);
    return this.#isLastQueued;
  }

  untilRoom(): Promise<void> {
    return this.#until(() => this.hasFailed || (this.#isLastQueued && !this.isFull));
  }

  /** Waits for all publishes, and returns their number or throws the first failure. */
  async finish(): Promise<number> {
    await this.#until(() => this.#inFlight === 0);
    if (!this.hasFailed) return this.count;
    const stored = Math.min(this.count, ...this.#unstored.keys());
    const later = Array.from({ length: this.count - stored }, (_, offset) => stored + offset);
    throw new PublishManyError(this.causes[0], {
      stored,
      alsoStored: later.filter((index) => !this.#unstored.has(index)),
      unknown: later.filter((index) => this.#unstored.get(index)),
    });
  }

  async #until(condition: () => boolean): Promise<void> {
    while (!condition()) await new Promise<void>((resolve) => (this.#wake = resolve));
  }
}
