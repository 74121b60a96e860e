/**
 * Returns the first value that any copy of the package has given for a name.
 * A process has several copies if it both imports and requires the package, or
 * if a framework bundles it into each route.
 */
export function shared<T>(name: string, value: T): T {
  const key = Symbol.for(`mortarmq ${name}`);
  if (!Object.hasOwn(globalThis, key)) {
    Object.defineProperty(globalThis, key, { value, configurable: true });
  }
  return Reflect.get(globalThis, key) as T;
}

/**
 * The addresses of the test brokers that take over clients without a `url`. The last one counts.
 */
export const redirects = shared<string[]>("redirects", []);

/** The Registry of each App, for the package's other entry points. */
export const registries = shared("registries", new WeakMap<object, unknown>());

/**
 * Whether `mortarmq-worker` has loaded the application. It then decides which queues are worked.
 * Under its command `check`, nothing may be changed.
 */
export const command = shared("command", { isRunning: false, isChecking: false });
