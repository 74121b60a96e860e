import { GivenBack, type Session } from "./session.js";
import type { Patch } from "./store.js";

/** The answers of `job.patched` in one run. */
export class Patches {
  readonly answers = new Map<string, boolean>();
  /** The saved answers of true that the run must ask for, or else its code lacks the new path. */
  readonly unasked = new Set<string>();
  /** A retired patch whose old path the job needs. */
  retiredEarly: string | undefined;
  readonly #session: Session;
  readonly #unsaved: string[] = [];
  #retired: readonly string[] = [];
  #saving = Promise.resolve();

  constructor(session: Session) {
    this.#session = session;
  }

  get isSaved(): boolean {
    return this.#unsaved.length === 0;
  }

  load(saved: Patch[], retired: readonly string[]): void {
    for (const { name, value, waived } of saved) {
      this.answers.set(name, value);
      if (waived) continue;
      if (value && !retired.includes(name)) this.unasked.add(name);
      if (!value && retired.includes(name)) this.retiredEarly ??= name;
    }
    this.#retired = retired;
    // This code has only their new paths, and so a worker that still has both must take those.
    for (const name of retired) this.ask(name, false);
  }

  ask(name: string, isReplaying: boolean): boolean {
    this.unasked.delete(name);
    if (!this.answers.has(name)) {
      this.answers.set(name, !isReplaying);
      if (this.#session.store) this.#unsaved.push(name);
    }
    return this.answers.get(name)!;
  }

  /** Saves the new answers. */
  save(): Promise<void> {
    this.#saving = this.#saving.then(async () => {
      while (this.#unsaved[0] !== undefined) {
        await this.#saveOne(this.#unsaved[0]);
        this.#unsaved.shift();
      }
    });
    return this.#saving;
  }

  async #saveOne(name: string): Promise<void> {
    const value = this.answers.get(name)!;
    const mark = this.#retired.includes(name) ? { waived: true } : {};
    const { patch } = await this.#session.change({ action: "patch", name, value, ...mark });
    if (patch?.value === value) return;
    throw this.#session.stop(new GivenBack(`the patch "${name}" has another answer already`));
  }
}
