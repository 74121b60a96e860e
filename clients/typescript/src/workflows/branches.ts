// Counts the concurrent branches of a handler. JavaScript does not show which async functions are
// still running, so they are counted where the handler joins them.
import { senders } from "../common/sender.js";
import { shared } from "../common/shared.js";

const joining = shared("joining", { isWatched: false });

/** The branches of one run that `Promise.all` and `Promise.allSettled` are waiting for. */
export class Branches {
  /** The promises that have not settled. */
  pending = 0;
  #joins = 0;

  /** The live branches. The code that awaits a join is not one of them, because it cannot run. */
  get count(): number {
    return 1 + this.pending - this.#joins;
  }

  add(joined: Promise<unknown>[]): void {
    let left = joined.length;
    this.pending += left;
    this.#joins++;
    const onSettled = () => {
      this.pending--;
      if (--left === 0) this.#joins--;
    };
    for (const branch of joined) branch.then(onSettled, onSettled);
  }
}

/** Makes `Promise.all` and `Promise.allSettled` report what a handler joins outside its steps. */
export function watchJoins(): void {
  if (joining.isWatched) return;
  joining.isWatched = true;
  const apply = (join: (values: unknown) => unknown, self: unknown, [values]: unknown[]) => {
    const branches = senders.getStore()?.branches;
    if (!branches || self !== Promise || !Array.isArray(values) || values.length < 2)
      return join.call(self, values);
    // Convert them only once, because each call of `then` may run a query builder's query.
    const joined = Array.from(values, (value) => Promise.resolve(value));
    branches.add(joined);
    return join.call(self, joined);
  };
  // Unlike an assignment, this does not throw if the application has frozen the built-in objects.
  for (const name of ["all", "allSettled"] as const)
    Reflect.set(Promise, name, new Proxy(Promise[name] as never, { apply }));
}
