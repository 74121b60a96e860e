/**
 * Finds a `catch` block that treats the end of a run as a failure, for example by marking an order
 * as failed at each wait. A `finally` block also runs then, but the job's last run reaches it again.
 * So a call is reported only if its job is done, and has made it only after the end of a run.
 */
export class ErrorPaths {
  /** By job: each place in the code that has called a service outside steps, with its finding. */
  readonly #jobs = new Map<string, Map<string, string | undefined>>();
  #code: object | undefined;

  /** Call it synchronously from the service `call`. `end` is there if the run has ended. */
  onCall(job: { id: string; task: string }, call: string, end: Error | undefined): void {
    if (!this.#jobs.has(job.id)) this.#jobs.set(job.id, new Map());
    const sites = this.#jobs.get(job.id)!;
    const site = call + callSite();
    if (end && sites.has(site)) return;
    const finding =
      end &&
      `${job.task} has succeeded, but it called ${call} on an error path when an earlier run ` +
        `ended (${end.message}): put that call into a step, or rethrow Suspended before it`;
    sites.set(site, finding);
  }

  /** Returns the finding for a job that is done, if there is one. */
  findingOf(job: string): string | undefined {
    return [...(this.#jobs.get(job)?.values() ?? [])].find(Boolean);
  }

  /** New code has other places, so its calls cannot be compared with the earlier ones. */
  useCode(code: object): void {
    if (code !== this.#code) this.#jobs.clear();
    this.#code = code;
  }
}

/** Node's own frames and the asynchronous ones depend on what has resumed the caller. */
function callSite(): string {
  const frames = String(new Error().stack).split("\n");
  const end = frames.findIndex((frame) => /\bnode:|\bat async /.test(frame));
  return (end < 0 ? frames : frames.slice(0, end)).join();
}
