// Replays a workflow up to the call at which its last run stopped, and changes nothing in the
// broker.
import { clearTimeout, setTimeout } from "node:timers";
import { decisiveOf } from "../common/control.js";
import type { Delivery } from "../common/delivery.js";
import { forShell, Log } from "../common/log.js";
import { concluding } from "../worker/job.js";
import { Run, type Owner, type Program } from "../worker/run.js";
import { offersTried } from "../workflows/patience.js";
import { Diverged } from "../workflows/session.js";
import type { StepsPage, Store } from "../workflows/store.js";

/**
 * The predicted outcome of a workflow's next replay. Without a `problem`, the replay reaches the
 * call at which the last run stopped.
 */
export interface Verdict {
  /** Says in one line why the run diverges, or what it throws. */
  problem?: string;
  error?: unknown;
  hasDiverged?: boolean;
  /** The first call whose arguments differ from the recorded ones. */
  changedCall?: string;
  /**
   * A warning that a deploy has added a child or signal to a `job.first` that is already waiting.
   * The new child or signal will not wake the job, so the warning says how to wake it.
   */
  unheard?: string;
  /** Advice on how to fix the divergence. */
  cure?: string;
  /** For each pattern of `retiredCalls`, whether the job depends on it. */
  retiredCalls?: Map<string, boolean>;
  /** By patch name: what `job.patched` has returned for this job, or would return. */
  patches: Map<string, boolean>;
  /** For each retired patch, whether the job needs its name to stay in `retiredPatches`. */
  retired: Map<string, boolean>;
}

export interface DryRun {
  queue: string;
  delivery: Delivery;
  /** The first page of the workflow's saved steps. */
  steps: StepsPage;
  store: Store;
}

const millisWithoutTimeout = 120_000;
const silent = new Log({ warn() {}, error() {}, info() {}, debug() {} }, "");

/**
 * Replays a workflow, and returns the verdict. If the divergence depends on timing, it replays up
 * to `offersTried` times, as the broker would redeliver a held job.
 */
export async function dryRun(program: Omit<Program, "store">, job: DryRun): Promise<Verdict> {
  const names = program.replayOptions?.(job.delivery.task ?? "")?.retiredPatches ?? [];
  const binding = job.steps.patches?.filter(({ waived }) => !waived).map(({ name }) => name) ?? [];
  const retired = new Map(names.map((name) => [name, binding.includes(name)]));
  for (let holds = 0; ; holds++) {
    const verdict = await replayOffer(program, job, holds);
    const mayPass = verdict.error instanceof Diverged && verdict.error.dependsOnTiming;
    if (!mayPass || holds === offersTried - 1) return { ...verdict, retired };
  }
}

async function replayOffer(
  program: Omit<Program, "store">,
  job: DryRun,
  holds: number,
  hint?: object,
): Promise<Omit<Verdict, "retired">> {
  const { queue, delivery, steps, store } = job;
  const patches = new Map(steps.patches?.map(({ name, value }) => [name, value]));
  const hasPlace = Boolean(steps.place?.calls.length);
  const needsPatch = steps.patches?.some(({ value, waived }) => value && !waived);
  if (steps.proceed || (!hasPlace && !needsPatch)) return { patches };

  const owner: Owner = { queue, mayStart: () => true, report() {}, log() {}, finish() {} };
  const reader = readOnly(store, { ...steps, holds });
  const run = new Run(
    { delivery, owner, aborted: false },
    { ...program, store: () => reader },
    silent,
  );
  run.isDry = true;
  run.hint = hint;
  const millis = program.timeouts?.get(delivery.task ?? "") ?? millisWithoutTimeout;
  let timer: NodeJS.Timeout | undefined;
  await run.loadValue();
  try {
    await new Promise((resolve, reject) => {
      timer = setTimeout(() => reject(new Error(`its code takes more than ${millis} ms`)), millis);
      concluding(run.job, () => program.handler(run.job)).then(resolve, reject);
    });
    const { changedCall, retiredCalls, unheard: added } = run.workflow!;
    const unheard =
      added &&
      `the wait "${added.wait}" began without "${added.contender}", which will not wake the job: ` +
        `after the deploy, run \`mortarmq jobs wake ${forShell(queue)} --state suspended\``;
    return { patches: run.workflow!.patches, changedCall, unheard, retiredCalls };
  } catch (error) {
    const hasDiverged = error instanceof Diverged;
    if (hasDiverged && error.hint) return replayOffer(program, job, holds, error.hint);
    const problem = hasDiverged ? error.problem : String(decisiveOf(error)).split("\n")[0]!;
    const cure = hasDiverged ? error.cure : undefined;
    return { problem, error, hasDiverged, cure, patches: run.workflow!.patches };
  } finally {
    clearTimeout(timer);
  }
}

const refuse = () => Promise.reject(new Error("a dry run changes nothing"));

function readOnly(store: Store, first: StepsPage): Store {
  return {
    steps: async (job, after) => (after === undefined ? first : store.steps(job, after)),
    children: (job, query) => store.children(job, query),
    hasParent: (job) => store.hasParent(job),
    begin: refuse,
    save: refuse,
    write: refuse,
    spawn: refuse,
    change: refuse,
    waitInOrder: refuse,
  };
}
