import { clearTimeout, setTimeout } from "node:timers";
import { inspect } from "node:util";
import { invalid } from "../common/errors.js";
import { copyLossless } from "../common/losses.js";
import { isContainer } from "../common/path.js";
import { toJSON, type Encoded } from "../common/payload.js";
import {
  readSaved,
  type Page,
  type Saved,
  type Step,
  type StepsPage,
  type WireChild,
} from "./store.js";

const defaultBytes = 64 << 20;
/** Users erase data, so a worker must not keep it for long. */
const keepMillis = 5 * 60_000;

/** What the broker has sent of one workflow. A run's own saves arrive with the next fetch. */
interface Entry {
  token: string;
  steps: Map<string, Step>;
  value: Encoded | undefined;
  /** The pages of sets that have ended, by query. */
  children: Map<string, Page<WireChild>>;
  bytes: number;
  timer?: NodeJS.Timeout;
}

type ReadSteps = (after: string | undefined, token: string | undefined) => Promise<StepsPage>;

/**
 * The saved calls of recent workflows, so that a wake fetches only what is new. The broker confirms
 * an entry at each use, so a stale one costs memory, but never gives a wrong replay.
 */
export class ReplayCache {
  readonly #bytesMax: number;
  /** By workflow, least recently used first. */
  readonly #entries = new Map<string, Entry>();
  /** The entry that each run has read. */
  readonly #sources = new WeakMap<Saved, Entry>();
  #bytes = 0;

  constructor(bytesMax = defaultBytes) {
    if (!Number.isSafeInteger(bytesMax) || bytesMax < 0) {
      throw invalid(`replayCacheBytes must be a whole number from 0, not ${inspect(bytesMax)}`);
    }
    this.#bytesMax = bytesMax;
  }

  /** Returns what earlier runs have left. The caller gets its own copy of each value. */
  async read(workflow: string, readSteps: ReadSteps): Promise<Saved> {
    // While the entry is out of the cache, no other run of the workflow can change it.
    let old = this.remove(workflow);
    let token: string | undefined;
    let isMixed = false;
    const saved = await readSaved(async (after) => {
      const page = await readSteps(after, old?.token);
      if (after === undefined) token = page.cache_token;
      if (old && !page.incremental) {
        isMixed = after !== undefined;
        old = undefined;
      }
      return page;
    });
    // The entry has lost its validity between two pages.
    if (isMixed) return this.read(workflow, readSteps);
    if (!old && (!token || this.#bytesMax === 0)) return saved;

    const { value } = saved;
    const entry: Entry = old ?? {
      token: "",
      steps: new Map(),
      value,
      children: new Map(),
      bytes: sizeOf(value),
    };
    for (const [name, step] of saved.steps) {
      entry.bytes += sizeOf(step) - sizeOf(entry.steps.get(name));
      entry.steps.set(name, step);
      // The worker may get the permission later.
      if (step.child?.result_withheld) token = undefined;
    }
    saved.value = entry.value;
    saved.steps = new Map(entry.steps);
    for (const step of entry.steps.values()) {
      if (isContainer(step.value))
        saved.steps.set(step.name, { ...step, value: copyLossless(step.value) });
    }
    if (token) {
      entry.token = token;
      this.#sources.set(saved, entry);
      this.#add(workflow, entry);
    }
    return saved;
  }

  /** Returns a page of the children of a set that had ended when `saved` was read. */
  async readChildren(
    workflow: string,
    saved: Saved,
    query: object,
    read: () => Promise<Page<WireChild>>,
  ): Promise<Page<WireChild>> {
    const entry = this.#sources.get(saved);
    const key = toJSON(query);
    const page = entry?.children.get(key) ?? (await read());
    if (!entry || entry.children.has(key) || this.#entries.get(workflow) !== entry) return page;
    const bytes = sizeOf(page);
    // A map with more results than the cache holds must not evict its own steps.
    const fits = entry.bytes + bytes <= this.#bytesMax;
    if (!fits || page.items.some((child) => child.result_withheld)) return page;
    this.remove(workflow);
    entry.children.set(key, page);
    entry.bytes += bytes;
    this.#add(workflow, entry);
    return page;
  }

  remove(workflow: string): Entry | undefined {
    const entry = this.#entries.get(workflow);
    this.#entries.delete(workflow);
    this.#bytes -= entry?.bytes ?? 0;
    clearTimeout(entry?.timer);
    return entry;
  }

  #add(workflow: string, entry: Entry): void {
    this.remove(workflow);
    if (entry.bytes > this.#bytesMax) return;
    this.#entries.set(workflow, entry);
    this.#bytes += entry.bytes;
    entry.timer = setTimeout(() => this.remove(workflow), keepMillis).unref();
    for (const oldest of this.#entries.keys()) {
      if (this.#bytes <= this.#bytesMax) break;
      this.remove(oldest);
    }
  }
}

const sizeOf = (part: object | undefined): number => (part ? Buffer.byteLength(toJSON(part)) : 0);
