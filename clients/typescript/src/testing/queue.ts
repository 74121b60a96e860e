import { fromWire, invalid, NotFoundError } from "../common/errors.js";
import { hasEnded, type WireJob } from "../common/info.js";
import { decodeKey, parseJSON } from "../common/payload.js";
import type { JobRef } from "../queues/handle.js";
import type { WireSchedule } from "../queues/schedules.js";
import type { Call } from "../transport/transport.js";

/** What a MemoryQueue needs of its broker. */
interface Jobs {
  all(): WireJob[];
  refer(id: string): JobRef;
  fire(schedule: WireSchedule): JobRef;
}

type Query = NonNullable<Call["query"]>;
type Signal = { signal: string; value: unknown; id: string };
type NewSchedule = Omit<WireSchedule, "headers"> & { headers?: Record<string, string> };

const covered = [{ since: "1970-01-01T00:00:00Z" }];

/** Answers the requests of `app.getQueue` and `task.schedule` in a test. */
export class MemoryQueue {
  readonly #jobs: Jobs;
  readonly #schedules = new Map<string, WireSchedule>();

  constructor(jobs: Jobs) {
    this.#jobs = jobs;
  }

  async call(method: string, tail: string, { query = {}, body }: Call): Promise<object> {
    const [, resource, ...path] = tail.split("/").map(decodeURIComponent);
    if (resource === "schedules") return this.#onSchedule(method, path, body);
    switch (`${method} ${tail}`) {
      case "GET /jobs":
        return query.name ? this.#named(query) : { items: this.#select(query) };
      case "GET /jobs/search":
        return { items: this.#select(query, true).toReversed(), covered };
      case "DELETE /jobs":
        return { changed: await this.#cancel(query) };
      case "POST /jobs/signal": {
        const { signal, value, id } = parseJSON(String(body)) as Signal;
        const job = this.#jobs.refer(this.#named(query).job);
        return { deduplicated: !(await job.signal(signal, value ?? undefined, { id })) };
      }
    }
    throw invalid(`a queue in a test cannot serve ${method} ${tail || "/"}: use a broker`);
  }

  #named({ name }: Query): WireJob {
    const [job] = this.#select({ name });
    if (job) return job;
    // A simulation ignores an event that comes after the end of its job.
    const reason = this.#select({ name }, true).length > 0 ? "job_ended" : undefined;
    throw fromWire({ name: "UNKNOWN_JOB", reason, message: `no job has the name ${name}` });
  }

  #select({ state, task, key, name, ...others }: Query, withEnded = false): WireJob[] {
    const unknown = Object.keys(others).find((filter) => others[filter] !== undefined);
    if (unknown) throw invalid(`a test cannot select jobs by ${unknown}: use a broker`);
    return this.#jobs
      .all()
      .filter((job) => (state ? hasState(job, state) : withEnded || !hasEnded(job)))
      .filter((job) => fits(job.task, task) && fits(decodeKey(job), key) && fits(job.name, name));
  }

  async #cancel(query: Query): Promise<number> {
    if (!Object.values(query).some(Boolean)) throw invalid("select the jobs by state, key or task");
    const cancels = this.#select(query).map(({ job }) => this.#jobs.refer(job).cancel());
    const jobs = await Promise.all(cancels);
    return jobs.filter(({ state }) => state === "cancelled" || state === "running").length;
  }

  #onSchedule(method: string, [name, action]: string[], body: Call["body"]): object {
    if (!name) return { items: [...this.#schedules.values()] };
    if (method === "DELETE") return { deleted: this.#schedules.delete(name) };
    if (method === "PUT") this.#setSchedule(name, body as NewSchedule);
    const schedule = this.#schedules.get(name);
    if (!schedule) throw new NotFoundError("UNKNOWN_SCHEDULE", `there is no schedule ${name}`);
    if (action === "run") {
      const { id, deduplicated } = this.#jobs.fire(schedule);
      return { job: id, skipped: deduplicated };
    }
    if (action) schedule.paused = action === "pause";
    return schedule;
  }

  #setSchedule(name: string, given: NewSchedule): void {
    if (!given.cron === !given.every) throw invalid("a schedule needs either cron or every");
    const paused = this.#schedules.get(name)?.paused ?? false;
    const headers = Object.entries(given.headers ?? {}).map(([n, value]) => ({ name: n, value }));
    const counts = { jobs: 0, skipped: 0, missed: 0 };
    this.#schedules.set(name, { ...given, name, paused, headers, counts, next: [] });
  }
}

const fits = (value: unknown, wanted: unknown): boolean => wanted === undefined || value === wanted;

function hasState(job: WireJob, state: unknown): boolean {
  if (state === "held") return Boolean(job.held);
  return state === (job.suspended ? "suspended" : job.state);
}
