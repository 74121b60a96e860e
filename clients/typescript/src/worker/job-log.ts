// How an application's lines find their job: `job.log`, `console`, and other loggers.
import { AsyncLocalStorage } from "node:async_hooks";
import { format } from "node:util";
import { describe, isError, logLevels, type LogLevel } from "../common/log.js";

const levelOf = {
  debug: "debug",
  log: "info",
  info: "info",
  warn: "warn",
  error: "error",
} as const;
const methods = Object.keys(levelOf) as (keyof JobLog)[];

/** Its methods take what those of `console` take. */
export type JobLog = Record<keyof typeof levelOf, (...values: unknown[]) => void>;

/** The run to which a line belongs. */
export interface LogContext {
  readonly job: { id: string; queue: string; task: string };
  readonly captureLogs: LogLevel | undefined;
  record(level: LogLevel, text: string): void;
}

/** It slows every promise of the process, so it is made only for a program that needs it. */
let contexts: AsyncLocalStorage<LogContext> | undefined;
const wrappers = new WeakSet<object>();
let isCapturing = true;

/** An error's other properties may hold secrets. */
const textOf = (values: unknown[]): string =>
  format(...values.map((value) => (isError(value) ? describe(value) : value)));

export function makeJobLog(write: (level: LogLevel, text: string) => void): JobLog {
  const log = {} as JobLog;
  for (const method of methods) log[method] = (...values) => write(levelOf[method], textOf(values));
  return log;
}

export function inLogContext<T>(context: LogContext, run: () => T): T {
  return contexts ? contexts.run(context, run) : run();
}

/**
 * Returns a function that names the job in which it is called, and gives `{}` outside of jobs. It
 * fits pino's `mixin`. Call this before the jobs start.
 */
export function jobLogFields(): () => { job?: string; queue?: string; task?: string } {
  contexts ??= new AsyncLocalStorage();
  return () => {
    const job = contexts!.getStore()?.job;
    return job ? { job: job.id, queue: job.queue, task: job.task } : {};
  };
}

/** Makes `console` write to the log of its caller's run too. */
export function captureConsole(): void {
  contexts ??= new AsyncLocalStorage();
  for (const method of methods) {
    const write = console[method];
    if (wrappers.has(write)) continue;
    console[method] = (...values: unknown[]) => {
      if (isCapturing) capture(levelOf[method], values);
      // Another library's wrapper may lie between two of ours.
      uncaptured(() => write.apply(console, values));
    };
    wrappers.add(console[method]);
  }
}

function capture(level: LogLevel, values: unknown[]): void {
  const context = contexts!.getStore();
  if (!context?.captureLogs) return;
  if (logLevels.indexOf(level) < logLevels.indexOf(context.captureLogs)) return;
  context.record(level, textOf(values));
}

/** Writes a line that the run's log has already. */
export function uncaptured(write: () => void): void {
  const before = isCapturing;
  isCapturing = false;
  try {
    write();
  } finally {
    isCapturing = before;
  }
}
