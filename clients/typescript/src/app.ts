import { invalid } from "./common/errors.js";
import { refuseUnknown } from "./common/options.js";
import type { Schema } from "./common/schema.js";
import { command, registries } from "./common/shared.js";
import { clientOptions, type Client } from "./queues/client.js";
import type { Settings } from "./queues/queue.js";
import { AppWorker } from "./tasks/app-worker.js";
import { appHeader, findQueue, Sync } from "./tasks/declarations.js";
import { Registry, type AppOptions } from "./tasks/registry.js";
import { Task, type Middleware, type TaskHandler, type TaskOptions } from "./tasks/task.js";
import { Recorder } from "./testing/recorder.js";
import { workerOptions, type WorkerOptions } from "./worker/worker.js";

type NoArguments = Record<string, never>;

/** The tasks of an application, with their queues and schedules. It connects at its first use. */
export class App {
  readonly #registry: Registry;

  constructor(options: AppOptions = {}) {
    refuseUnknown("App", options, {
      name: 1,
      strict: 1,
      logger: 1,
      history: 1,
      version: 1,
      captureLogs: 1,
      ...clientOptions,
    });
    this.#registry = new Registry(options);
    registries.set(this, this.#registry);
  }

  /** For counts, lists, pauses and all else about queues. */
  get client(): Client {
    return this.#registry.client;
  }

  /**
   * Defines a task whose arguments a Standard Schema checks. Without a handler it is only declared.
   */
  task<Input, Args, Result = unknown>(
    name: string,
    options: TaskOptions & { schema: Schema<Input, Args> },
    handler?: TaskHandler<Args, Result, Input>,
  ): Task<Input, Result, Args>;
  /** Defines a task whose arguments only the compiler checks. */
  task<Args extends object = NoArguments, Result = unknown>(
    name: string,
    options?: TaskOptions & { schema?: undefined },
    handler?: TaskHandler<Args, Result, Args>,
  ): Task<Args, Result>;
  task(name: string, options: TaskOptions = {}, handler?: TaskHandler<never, unknown>): unknown {
    const task = new Task<never, unknown>(this.#registry.define(name, options), this.#registry);
    if (handler !== undefined) task.handle(handler);
    return task;
  }

  /**
   * Declares settings of a queue, by the broker's names. `order: "key"` applies only when the queue
   * is created.
   */
  queue(name: string, settings: Settings = {}): void {
    const { order, ...others } = settings;
    if (order !== undefined && order !== "key") {
      throw invalid(`order can only be "key", not ${JSON.stringify(order)}`);
    }
    const declared = this.#registry.declared(name);
    declared.order ??= order;
    Object.assign(declared.settings, others);
  }

  /** Wraps publishes, runs or both. The first middleware is the outermost. */
  use(middleware: Middleware): void {
    if (typeof (middleware?.publish ?? middleware?.run) !== "function") {
      throw invalid("middleware is an object with the method publish, run or both");
    }
    this.#registry.middleware.push(middleware);
  }

  /**
   * Runs jobs in this process. `queues` has the concurrency of each; the default is all that have
   * handlers.
   */
  work(queues?: Record<string, number>, options: WorkerOptions = {}): AppWorker {
    const registry = this.#registry;
    refuseUnknown("work", options, workerOptions);
    if (queues !== undefined && (typeof queues !== "object" || Array.isArray(queues))) {
      throw invalid("work takes the concurrency of each queue, such as { mail: 8 }");
    }
    const slots = queues
      ? Object.entries(queues)
      : registry.workedQueues().map((queue) => [queue, options.concurrency ?? 1] as const);
    if (slots.length === 0) {
      throw invalid("there is no queue to work: define the tasks and their handlers first");
    }
    const declared = new Map(
      slots.map(([queue, concurrency]) => [
        findQueue([...registry.queues.values()], queue),
        concurrency,
      ]),
    );
    // There the jobs come from `drain`, or from the supervisor.
    if (registry.standIn || command.isRunning) declared.clear();
    return new AppWorker(
      registry.transport,
      registry.declarations,
      declared,
      (log) => registry.runner(log),
      {
        ...options,
        logger: options.logger ?? registry.logger,
      },
    );
  }

  /**
   * Overwrites the declared settings and schedules, and returns a line for each change. `prune`
   * removes the app's other schedules.
   */
  async sync(options: { prune?: boolean } = {}): Promise<string[]> {
    refuseUnknown("sync", options, { prune: 1 });
    const { name, queues, transport } = this.#registry;
    if (options.prune && !name) {
      throw invalid(
        "to prune, the app needs a name that tells its schedules from those of others: " +
          'new App({ name: "shop" })',
      );
    }
    const lines: string[] = [];
    for (const declared of queues.values()) {
      const say = (line: string) => lines.push(`${declared.queue}: ${line}`);
      const sync = new Sync(transport, declared, true, say);
      await sync.settings();
      await sync.schedules();
      if (!options.prune) continue;
      const { schedules } = this.client.queue(declared.queue);
      for await (const schedule of schedules.list()) {
        if (
          schedule.headers[appHeader] !== name ||
          declared.schedules.some(({ task }) => task === schedule.name)
        ) {
          continue;
        }
        await schedules.delete(schedule.name);
        say(`removed the schedule ${schedule.name}`);
      }
    }
    return lines;
  }

  /** Records publishes in place of a broker, until the recorder is closed. */
  testing(): Recorder {
    return new Recorder(this.#registry);
  }
}
