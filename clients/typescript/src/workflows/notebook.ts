import { toJSON } from "../common/payload.js";
import type { Facts, Step } from "./store.js";

type Note = Facts | true;

/** With a question's subject, this stays within the broker's limit for the facts of one step. */
const carriedBytesMax = 160 << 10;

/**
 * The facts of things that have no record of their own, such as the job's arguments. A note costs no
 * request, because it travels with the next step, child or wait. The first note of a key stays.
 */
export class Notebook {
  readonly #notes = new Map<string, Note>();
  readonly #unsent = new Set<string>();
  /** By step. A request replaces the facts of its step, so it must carry these again. */
  readonly #carried = new Map<string, Record<string, Note>>();

  get isEmpty(): boolean {
    return this.#notes.size === 0;
  }

  load(steps: Iterable<Step>): void {
    for (const { name, facts } of steps) {
      if (!facts?.notes) continue;
      this.#carried.set(name, facts.notes);
      for (const [key, note] of Object.entries(facts.notes)) {
        if (!this.#notes.has(key)) this.#notes.set(key, note);
      }
    }
  }

  get(key: string): Note | undefined {
    return this.#notes.get(key);
  }

  factsOf(key: string): Facts {
    const note = this.#notes.get(key);
    return typeof note === "object" ? note : {};
  }

  add(key: string, note: Note): void {
    if (this.#notes.has(key)) return;
    this.#notes.set(key, note);
    this.#unsent.add(key);
  }

  /** Returns the facts for a request that is sent now, or undefined if there are none. */
  attach(step: string, facts: Facts): Facts | undefined {
    if (this.#unsent.size > 0) {
      const notes = { ...this.#carried.get(step) };
      let bytes = Buffer.byteLength(toJSON(notes));
      for (const key of this.#unsent) {
        bytes += Buffer.byteLength(toJSON([key, this.#notes.get(key)]));
        if (bytes > carriedBytesMax) break;
        notes[key] = this.#notes.get(key)!;
        this.#unsent.delete(key);
      }
      this.#carried.set(step, notes);
    }
    return this.withCarried(step, facts);
  }

  /** Like `attach`, for a request that may never be sent, and so takes no new note. */
  withCarried(step: string, facts: Facts): Facts | undefined {
    const notes = this.#carried.get(step);
    if (notes) return { ...facts, notes };
    const hasAny =
      facts.after !== undefined || Object.values(facts).some((fact) => fact !== undefined);
    return hasAny ? facts : undefined;
  }
}
