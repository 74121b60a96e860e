import { inspect } from "node:util";
import { Decline } from "../common/control.js";
import { millis } from "../common/duration.js";
import { invalid, InvalidError, withCallersStack } from "../common/errors.js";
import type { Log, Logger } from "../common/log.js";
import { refuseUnknown } from "../common/options.js";
import { encodeMessage, jobOptions, parseJSON, toJSON } from "../common/payload.js";
import { isPromise, type Schema } from "../common/schema.js";
import { Strictness, type Finding } from "../common/strictness.js";
import { Client, transports } from "../queues/client.js";
import { JobHandle, jobWithoutId, type JobRef } from "../queues/handle.js";
import { Publisher, toItem } from "../queues/publisher.js";
import { encodeSchedule } from "../queues/schedules.js";
import type { ClientOptions } from "../transport/nodes.js";
import { queuePath, type Transport } from "../transport/transport.js";
import { concluding, hasBegun, type Job } from "../worker/job.js";
import { Runner } from "../worker/runner.js";
import { BrokerStore, type NewChild } from "../workflows/store.js";
import { checkArguments, checkSent, type Checked } from "./arguments.js";
import {
  appHeader,
  createAsDeclared,
  queueSpec,
  type Declarations,
  type Declared,
} from "./declarations.js";
import { brokenRule } from "./limits.js";
import { checkOutbox, insertJob, jobInOutbox } from "./outbox.js";
import {
  TaskHandle,
  type Definition,
  type Middleware,
  type TaskCall,
  type TaskOptions,
} from "./task.js";
import { withTelemetry } from "./telemetry.js";

/** Takes the broker's place in a test. */
export interface StandIn {
  publish(call: TaskCall, json: string): JobRef;
  job(id: string): JobRef;
}

const taskOptions = {
  queue: 1,
  schema: 1,
  strict: 1,
  timeout: 1,
  priority: 1,
  cron: 1,
  tz: 1,
  every: 1,
  ...jobOptions,
} as const;
const unbornChild = new TaskHandle(
  jobWithoutId("a child has no id while it passes the middleware"),
);
const priorities = ["lowest", "low", "normal", "high", "highest"];

/**
 * The inside of an App: its tasks, and a job's way from a publish to the broker and from a worker
 * to its handler.
 */
export class Registry {
  readonly name: string | undefined;
  readonly tasks = new Map<string, Definition>();
  readonly timeouts = new Map<string, number>();
  readonly queues = new Map<string, Declared>();
  readonly middleware: Middleware[] = [];
  logger: Logger | undefined;
  standIn: StandIn | undefined;
  readonly #strictness: Strictness;
  readonly #options: ClientOptions;
  readonly #publishers = new Map<string, { publisher: Publisher; path: string }>();
  #client: Client | undefined;

  constructor(
    name: string | undefined,
    strict: boolean | undefined,
    logger: Logger | undefined,
    options: ClientOptions,
  ) {
    this.name = name;
    this.logger = logger;
    this.#strictness = new Strictness("app", strict, () => this.logger);
    this.#options = options;
  }

  /** It is made late, because a program may load its variables after its tasks. */
  get client(): Client {
    if (!this.#client) {
      this.#client = new Client(this.#options);
      this.transport.strictness = this.#strictness;
      createAsDeclared(this.transport, () => this.queues.values());
    }
    return this.#client;
  }

  get transport(): Transport {
    return transports.get(this.client)!;
  }

  declared(queue: string): Declared {
    queuePath(queue); // checks the name
    if (!this.queues.has(queue)) {
      this.queues.set(queue, { queue, settings: {}, schedules: [], tasks: [] });
    }
    return this.queues.get(queue)!;
  }

  define(name: string, options: TaskOptions & { schema?: Schema }): Definition {
    if (typeof name !== "string" || name === "" || Buffer.byteLength(name) > 255) {
      throw invalid(`the name of a task must have 1 to 255 bytes, not be ${inspect(name)}`);
    }
    if (this.tasks.has(name)) throw invalid(`two tasks have the name ${name}`);
    refuseUnknown(`the task ${name}`, options, taskOptions);
    try {
      return this.#define(name, options);
    } catch (error) {
      throw error instanceof InvalidError ? invalid(`the task ${name}: ${error.message}`) : error;
    }
  }

  #define(name: string, options: TaskOptions & { schema?: Schema }): Definition {
    const { queue = "default", schema, strict, timeout, cron, tz, every, ...ofJobs } = options;
    const isStrict = strict ?? this.#strictness.isStrict;
    const strictness = new Strictness(`task ${name}`, isStrict, () => this.logger);
    if (schema !== undefined && typeof schema?.["~standard"]?.validate !== "function") {
      throw invalid("schema must be a Standard Schema, such as z.object({...})");
    }
    if (cron !== undefined && every !== undefined) throw invalid("give it cron or every, not both");
    // `cron: undefined` switches a schedule off, whatever its zone.
    if (tz !== undefined && cron === undefined && (every !== undefined || !("cron" in options))) {
      throw invalid("tz needs cron");
    }
    checkPriority(ofJobs.priority);
    encodeMessage("", ofJobs); // checks the others
    if (timeout !== undefined) this.timeouts.set(name, millis("timeout", timeout, 1));

    const declared = this.declared(queue);
    if (cron !== undefined || every !== undefined) {
      const checked = checkArguments(schema, {});
      if (isPromise(checked)) {
        checked.catch(() => {});
      } // its jobs will show the error
      else if (checked.problem !== undefined) {
        throw invalid(`its schedule runs it without arguments: ${checked.problem}`);
      }
      declared.schedules.push(
        encodeSchedule({
          ...ofJobs,
          task: name,
          cron,
          tz,
          every,
          value: {},
          headers: this.name ? { [appHeader]: this.name } : {},
        }),
      );
    }
    const definition = { name, schema, strictness, defaults: { queue, ...ofJobs } };
    this.tasks.set(name, definition);
    declared.tasks.push({ name, hasAttempts: ofJobs.attempts !== undefined });
    return definition;
  }

  get declarations(): Declarations {
    return { name: this.name, queues: [...this.queues.values()] };
  }

  /** Returns the queues of the tasks that have a handler. */
  workedQueues(): string[] {
    return [
      ...new Set(
        [...this.tasks.values()].filter((task) => task.handler).map((task) => task.defaults.queue),
      ),
    ];
  }

  publish(definition: Definition, call: TaskCall): Promise<TaskHandle> {
    return this.#wrapPublish(call, () => this.#send(definition, call));
  }

  /** Takes a child as far as a publish goes before its request. */
  async prepareChild(definition: Definition, call: TaskCall): Promise<NewChild> {
    let child: NewChild | undefined;
    await this.#wrapPublish(call, () => this.#send(definition, call, (made) => (child = made)));
    if (!child) throw invalid(`middleware has dropped a child of the task ${call.task}`);
    return child;
  }

  #wrapPublish(call: TaskCall, send: () => Promise<TaskHandle>): Promise<TaskHandle> {
    let next = send;
    for (const each of withTelemetry(this.middleware).toReversed()) {
      const inner = next;
      if (each.publish) next = async () => each.publish!(call, inner);
    }
    return next();
  }

  async #send(
    { name, schema, strictness }: Definition,
    call: TaskCall,
    takeChild?: (child: NewChild) => void,
  ): Promise<TaskHandle> {
    const { queue, unique, headers, priority, outbox } = call.options;
    checkPriority(priority);
    const json = toJSON(call.args);
    const checked = checkSent(schema, call.args, json);
    const { problem, findings = [] } = isPromise(checked) ? await checked : checked;
    if (problem !== undefined) {
      throw invalid(`${name} refuses the JSON of its arguments: ${problem}`);
    }
    for (const finding of findings) strictness.tell(finding);
    const item = toItem(json, call.options);
    item.task = name;
    item.name = unique;
    item.headers = { "content-type": "application/json", ...headers };
    const rule = (this.standIn || outbox) && brokenRule(queue, item);
    if (rule && !this.standIn) throw invalid(rule);
    if (rule) strictness.tell({ place: "options", problem: "a broker refuses them", cure: rule });
    if (takeChild) {
      if (unique || item.id || outbox) {
        throw invalid("a child has no unique, id or outbox: publish such a job in a step");
      }
      if (this.queues.get(queue)?.order) {
        throw invalid(
          `a child cannot go to ${queue}, which has order=key: publish such a job in a step`,
        );
      }
      const { standIn } = this;
      takeChild({
        queue,
        json,
        item: JSON.stringify(item),
        record: standIn && (() => standIn.publish(call, json).id),
      });
      return unbornChild;
    }
    if (outbox !== undefined) {
      checkOutbox(outbox);
      if (this.standIn) this.standIn.publish(call, json);
      else await insertJob(outbox, queue, item, queueSpec(this.queues.get(queue)));
      return new TaskHandle(jobInOutbox);
    }
    if (this.standIn) return new TaskHandle(this.standIn.publish(call, json));

    if (!this.#publishers.has(queue)) {
      this.#publishers.set(queue, {
        publisher: new Publisher(this.transport, queuePath(queue)),
        path: queuePath(queue),
      });
    }
    const { publisher, path } = this.#publishers.get(queue)!;
    try {
      const { job = "", deduplicated } = await publisher.publish(item);
      return new TaskHandle(new JobHandle(this.transport, path, job, { deduplicated, strictness }));
    } catch (error) {
      throw withCallersStack(error);
    }
  }

  job({ strictness }: Definition, queue: string, id: string): JobRef {
    return (
      this.standIn?.job(id) ?? new JobHandle(this.transport, queuePath(queue), id, { strictness })
    );
  }

  strictnessOf(task: string): Strictness {
    return this.tasks.get(task)?.strictness ?? this.#strictness;
  }

  /** Returns a runner for one queue. */
  runner(log: Log): Runner {
    let made: BrokerStore | undefined;
    const store = (queue: string) => (made ??= new BrokerStore(this.transport, queue));
    return new Runner(
      {
        handler: (job) => this.run(job),
        store,
        strictness: (task) => this.strictnessOf(task),
        hasJSONResults: true,
        timeouts: this.timeouts,
      },
      log,
    );
  }

  /** The handler of all the app's queues. */
  run(job: Job): unknown {
    const { schema, handler } = this.tasks.get(job.task) ?? {};
    if (!handler) throw new Decline(job.task ? `unknown task ${job.task}` : "the job has no task");
    const proceed = ({ args, problem, isUnknown, findings }: Checked): unknown => {
      if (isUnknown) throw new Decline(`${job.task}: ${problem}`);
      if (findings?.[0]) {
        return this.#onDroppedField(job, findings[0]).then(() => proceed({ args }));
      }
      // Middleware sees a failure, but no job that is declined.
      return this.#wrap(job, () => {
        if (problem !== undefined) throw invalid(`${job.task} refuses its arguments: ${problem}`);
        return handler(args, job);
      });
    };
    let checked: Checked | Promise<Checked>;
    try {
      checked = checkArguments(schema, parseJSON(job.text() || "{}"));
    } catch (error) {
      checked = { problem: String(error) };
    }
    return isPromise(checked)
      ? checked.then(proceed, (error) => proceed({ problem: String(error) }))
      : proceed(checked);
  }

  async #onDroppedField(job: Job, finding: Finding): Promise<void> {
    const strictness = this.strictnessOf(job.task);
    // A deploy may have removed the field since the workflow began. Then no worker would finish it.
    if (strictness.isStrict && !(await hasBegun(job))) {
      throw new Decline(strictness.describe(finding));
    }
    strictness.warn(finding);
  }

  #wrap(job: Job, run: () => unknown): unknown {
    const middleware = withTelemetry(this.middleware);
    if (middleware.length === 0) return run();
    // Middleware sees how a workflow's run really ends, so a suspension is no error.
    let next = () => concluding(job, run);
    for (const each of middleware.toReversed()) {
      const inner = next;
      if (each.run) next = () => each.run!(job, async () => inner());
    }
    return next();
  }
}

function checkPriority(priority: string | undefined): void {
  if (priority !== undefined && !priorities.includes(priority)) {
    throw invalid(`priority must be one of ${priorities.join(", ")}, not ${inspect(priority)}`);
  }
}
