import { parseArgs } from "node:util";
import { workerLimits, type WorkerOptions } from "../worker/worker.js";
import type { Plan } from "./supervisor.js";

export const usage = `usage: mortarmq-worker FILE [flags]         runs the tasks of the App that FILE exports
       mortarmq-worker sync FILE [--prune]  overwrites its declared settings and schedules

  --queues A,B=N     default: all that have handlers. N replaces --concurrency for B
  --processes N      that run jobs (default 1)
  --concurrency N    jobs of each queue that a process runs at once (default 1)
  --max-memory SIZE  replace a process above it, between jobs, as 500MiB
  --max-jobs N       replace a process after so many jobs
  --grace TIME       how long running jobs get at a stop (default 30s)
  --lease TIME       how long a dead worker keeps its jobs (default: the queue's)
  --name NAME        as operators see it (default: host and process id)
  --reload           restart when a script below this directory changes
  --until-end        exit when the queues have no job left
  --prune            also remove the schedules that the app no longer declares`;

export interface WorkFlags extends Plan {
  kind: "work";
  queues: string[];
  worker: WorkerOptions;
  reload: boolean;
  untilEnd: boolean;
}

export type Flags = WorkFlags | { kind: "sync"; file: string; prune: boolean } | { kind: "help" };

const text = { type: "string" } as const;
const toggle = { type: "boolean", default: false } as const;

export function parseFlags(args: string[]): Flags {
  if (args.includes("--help") || args.includes("-h")) return { kind: "help" };
  if (args[0] === "sync") {
    const { values, positionals } = parseArgs({
      args: args.slice(1),
      allowPositionals: true,
      options: { prune: toggle },
    });
    return { kind: "sync", file: oneFile(positionals), prune: values.prune };
  }
  const { values, positionals } = parseArgs({
    args,
    allowPositionals: true,
    options: {
      queues: { ...text, multiple: true },
      processes: text,
      concurrency: text,
      "max-memory": text,
      "max-jobs": text,
      grace: text,
      lease: text,
      name: text,
      reload: toggle,
      "until-end": toggle,
    },
  });
  const { grace, lease, name, reload, "until-end": untilEnd } = values;
  if (reload && untilEnd) throw new Error("--reload and --until-end exclude each other");
  workerLimits({ grace, lease });
  const concurrency = count("--concurrency", values.concurrency) ?? 1;
  const queues = new Map(
    values.queues
      ?.flatMap((list) => list.split(","))
      .map((entry) => {
        const [queue, slots] = entry.trim().split("=");
        return [queue!, count(`the concurrency of ${queue}`, slots)];
      }),
  );
  return {
    kind: "work",
    file: oneFile(positionals),
    queues: [...queues.keys()],
    processes: count("--processes", values.processes) ?? 1,
    concurrency: (queue) => queues.get(queue) ?? concurrency,
    maxJobs: count("--max-jobs", values["max-jobs"]) ?? Infinity,
    maxMemoryBytes: values["max-memory"] === undefined ? Infinity : bytes(values["max-memory"]),
    worker: { grace, lease, name },
    reload,
    untilEnd,
  };
}

function oneFile(positionals: string[]): string {
  if (positionals.length !== 1) throw new Error("name one file, which exports the App");
  return positionals[0]!;
}

function count(what: string, value: string | undefined): number | undefined {
  if (value === undefined) return undefined;
  if (!/^[1-9]\d*$/.test(value)) {
    throw new Error(`${what} must be a whole number from 1, not ${JSON.stringify(value)}`);
  }
  return Number(value);
}

/** A number needs its unit, because tools differ in what they assume. */
function bytes(size: string): number {
  const [, number, prefix = "", binary] =
    /^(\d+(?:\.\d+)?) ?([kmg])(i?)b?$/.exec(size.toLowerCase()) ?? [];
  if (!Number(number)) {
    throw new Error(
      `--max-memory must be a size such as 500MiB or 2GB, not ${JSON.stringify(size)}`,
    );
  }
  return Number(number) * (binary ? 1024 : 1000) ** " kmg".indexOf(prefix);
}
