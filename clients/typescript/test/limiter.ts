/** Returns a semaphore, which runs at most `limit` functions at a time in the order of the calls. */
export function limiter(limit: number): <T>(run: () => Promise<T>) => Promise<T> {
  const waiting: (() => void)[] = [];
  let free = limit;
  return async (run) => {
    if (free-- <= 0) await new Promise<void>((resolve) => waiting.push(resolve));
    try {
      return await run();
    } finally {
      free++;
      waiting.shift()?.();
    }
  };
}
