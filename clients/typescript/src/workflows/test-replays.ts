import { ReplayedInTest, type Session } from "./session.js";

/** Beyond so many saved calls, a replay after each step would make a test slow. */
const stride = 64;

/** The rule `replayInTests`. It ends a run after a step, so that the test sees what a retry would do. */
export class TestReplays {
  readonly #session: Session;
  #newSteps = 0;

  constructor(session: Session) {
    this.#session = session;
  }

  /** A step is saved, and its value has not returned yet. Throws if the run ends here. */
  afterStep(savedBefore: number): void {
    const { turns, finishing } = this.#session;
    this.#newSteps++;
    const isDue = savedBefore + this.#newSteps <= stride || this.#newSteps >= stride;
    if (isDue && turns.isAlone && !finishing && !this.#session.isOver && this.endRun()) {
      throw this.#session.end;
    }
  }

  /** Ends the run if a step has not been replayed yet, and reports whether it has. */
  endRun(): boolean {
    const { end, host } = this.#session;
    if (this.#newSteps === 0 || end || host?.reason) return false;
    host?.test?.replay?.();
    this.#session.stop(new ReplayedInTest());
    return true;
  }
}
