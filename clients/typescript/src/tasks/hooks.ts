// The tasks that the broker starts when a job is dead or cancelled.
import { invalid, NotFoundError, UnavailableError } from "../common/errors.js";
import {
  encodeRetries,
  parseJSON,
  Payload,
  type JobOptions,
  type Priority,
} from "../common/payload.js";
import type { JobRef } from "../queues/handle.js";
import { withQuery } from "../transport/transport.js";
import type { Job } from "../worker/job.js";
import { readSaved, type Saved, type Store } from "../workflows/store.js";

/** What the handler of a hook gets in place of arguments. */
export interface Ended<Args = Record<string, unknown>> {
  /** The id of the job that has ended. */
  job: string;
  queue: string;
  task: string;
  state: "dead" | "cancelled";
  /** Such as `rejected`, `lease_expired` or `too_late`. */
  reason: string;
  /** They have passed the schema of that task, if this app has it and they fit. */
  arguments: Args;
  /** Reading this or `steps` throws if the worker has no right to them, or they are gone. */
  error: string;
  /** The values of the steps that have succeeded, by name. Waits and children have null. */
  steps: Record<string, unknown>;
}

/** A Task whose handler takes an Ended. */
interface HookTask {
  run: (ended: Ended<never>) => Promise<unknown>;
}

export interface HookOptions {
  /** The broker starts this task each time the job is dead. In a publish, null removes it. */
  onDead?: HookTask | null;
  /** The broker starts this task when the job is cancelled or expires, also while it waits. */
  onCancel?: HookTask | null;
}

interface Target {
  name: string;
  schema: unknown;
  defaults: JobOptions & { queue: string; priority?: Priority };
  isHook?: boolean;
}

/** The definition of each Task. */
export const hookTargets = new WeakMap<object, Target>();

/** Returns the fields of a publish or a schedule. */
export function encodeHooks({ onDead, onCancel }: HookOptions): object | undefined {
  if (!onDead && !onCancel) return undefined;
  return { on_dead: encodeHook("onDead", onDead), on_cancel: encodeHook("onCancel", onCancel) };
}

function encodeHook(option: string, task: HookOptions["onDead"]): string | undefined {
  if (!task) return undefined;
  const target = hookTargets.get(task);
  if (!target) throw invalid(`${option} needs a task, as app.task returns it`);
  const { name, schema, defaults } = target;
  if (schema) throw invalid(`${option}: ${name} gets an Ended, so it cannot have a schema`);
  target.isHook = true;
  const options = {
    queue: defaults.queue,
    ...encodeRetries(defaults),
    priority: defaults.priority,
  };
  return withQuery(encodeURIComponent(name), options);
}

export const isHookJob = ({ headers }: Job): boolean =>
  "ended-job" in headers && "ended-queue" in headers;

export async function readEnded(
  hook: Job,
  find: (queue: string, id: string) => { job: JobRef; store: Store },
): Promise<Ended<unknown>> {
  // A handler may pass its headers on to other jobs, which are no hooks.
  const take = (name: string) => {
    const value = hook.headers[`ended-${name}`] ?? "";
    delete hook.headers[`ended-${name}`];
    return value;
  };
  const ended: Ended<unknown> = {
    job: take("job"),
    queue: take("queue"),
    task: take("task"),
    state: take("state") as Ended["state"],
    reason: take("reason"),
    arguments: argumentsOf(hook),
    error: "",
    steps: {},
  };
  const unread = new Set(take("workflow") ? ["error", "steps"] : ["error"]);
  const { job, store } = find(ended.queue, ended.job);
  try {
    const info = await job.info();
    ended.error = info.error ?? "";
    unread.delete("error");
    if (unread.size === 0) return ended;
    if (!info.workflow) {
      throw new NotFoundError("UNKNOWN_JOB", `the steps of job ${ended.job} are no longer kept`);
    }
    addSaved(ended, await readSaved((after) => store.steps(ended.job, after)));
  } catch (error) {
    if (error instanceof UnavailableError) throw error;
    // A hook that needs neither can still run. One that undoes steps must not find none.
    const get = () => {
      throw error;
    };
    for (const field of unread) Object.defineProperty(ended, field, { get, enumerable: false });
  }
  return ended;
}

function addSaved(ended: Ended<unknown>, { steps, value: restarted }: Saved): void {
  const done = [...steps.values()].filter(({ state }) => state === "done");
  ended.steps = Object.fromEntries(done.map(({ name, value = null }) => [name, value]));
  if (restarted) {
    ended.arguments = argumentsOf(new Payload(restarted.value, restarted.value_encoding));
  }
}

function argumentsOf(value: Payload): unknown {
  try {
    return parseJSON(value.text());
  } catch {
    // The job may have died of a value that is no JSON, and that must be reported too.
    return {};
  }
}
