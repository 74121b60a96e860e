// Is app.py in TypeScript's library.
import { spawn } from "node:child_process";
import { existsSync, openSync, readFileSync, writeFileSync, writeSync } from "node:fs";
import { setTimeout } from "node:timers/promises";
import { App, InvalidError, JobFailedError, Reject, RetryLater, StepFailed } from "mortarmq";

const directory = process.env.COMBINED_DIR;
const plan = JSON.parse(readFileSync(`${directory}/${process.env.COMBINED_PLAN}`, "utf8"));
const diary = openSync(`${directory}/diary`, "a");
let runs = 0;

class Planned extends Error {}

const line = (what, fields) => JSON.stringify({ what, ms: Date.now(), ...fields });
const record = (what, fields) => writeSync(diary, `${line(what, fields)}\n`);
const describe = (error) => `${error?.name}: ${error?.message}`.slice(0, 300);
const isOpen = (gate) => existsSync(`${directory}/${gate}`);
const unpadded = (value) => value.split(".", 1)[0];

function isFirst(label, name) {
  try {
    writeFileSync(`${directory}/once-${label}-${name}`, "", { flag: "wx" });
    return true;
  } catch {
    return false;
  }
}

const camelCase = (name) => name.replace(/_(.)/g, (_, letter) => letter.toUpperCase());

/** Returns a Standard Schema for a union of some kinds of events. */
function union(kinds) {
  const validate = (value) => {
    if (kinds.includes(value === null ? "null" : value.type)) return { value };
    const path = value === null ? [] : ["type"];
    return { issues: [{ code: "invalid_value", message: "unknown kind", path }] };
  };
  return { "~standard": { version: 1, vendor: "combined", validate } };
}

function convert({ type, ...options }) {
  const converters = {
    reject_on: () => [Planned],
    retry_on: () => [Planned],
    on_dead: () => hook,
    on_cancel: () => hook,
    at: (ms) => new Date(Date.now() + ms),
    defaults: convert,
  };
  const entries = Object.entries(options).map(([name, value]) => [
    camelCase(name),
    converters[name]?.(value) ?? value,
  ]);
  return { ...Object.fromEntries(entries), ...(type && { schema: union(type) }) };
}

/** One call of a task's function. */
class Run {
  constructor(task, label, job) {
    Object.assign(this, { task, label, job, fields: { label, run: `${process.pid}.${runs++}` } });
  }

  record(what, name, fields) {
    record(what, { name, ...this.fields, ...fields });
  }

  async body() {
    this.record("start", "", { job: this.job.id, attempt: this.job.attempt });
    try {
      for (const op of this.task.body) await this.perform(op);
    } catch (error) {
      this.record("raise", "", { text: describe(error) });
      throw error;
    }
    this.record("return");
    return this.label + ".".repeat(this.task.size);
  }

  async perform(op) {
    try {
      const values = (await this[op.do](op)) ?? [];
      this.record("got", op.name, { values: values.map((v) => `${unpadded(v)} ${v.length}`) });
    } catch (error) {
      if (!(error instanceof StepFailed)) throw error;
      const text = `${error.type}: ${error.message}`;
      this.record("failed", error.step, { text, unknown: error.outcomeUnknown });
      if (!op.catch) throw error;
    }
  }

  async pause(op, until) {
    while (!until()) await setTimeout(100, null, op.stubborn ? {} : { signal: this.job.signal });
  }

  async runSubprocess(op) {
    const lastLine = line("subprocess", { name: op.name, ...this.fields });
    const child = spawn("sh", ["-c", op.script, lastLine], { cwd: directory, stdio: "ignore" });
    try {
      await this.pause(op, () => child.exitCode !== null || child.signalCode !== null);
    } finally {
      if (!op.orphan) child.kill("SIGKILL");
    }
  }

  async function(op) {
    const [{ name }, { job, label }] = [op, this];
    try {
      this.record("begin", name);
      if (op.write) await job.write(`${label} ${name} 1`);
      if (op.script) await this.runSubprocess(op);
      await this.pause(op, () => isOpen(op.gate));
      const end = performance.now() + op.ms;
      if (op.ms && isFirst(label, `${name}-slow`)) {
        await this.pause(op, () => performance.now() >= end);
      }
      if (op.report) {
        this.record("report", name);
        job.progress(50);
        job.log.info("half done");
        await job.setStatus("at", name);
        await job.reportCost(2);
        this.record("reported", name);
      }
      if (op.write) await job.write(`${label} ${name} 2`);
    } catch (error) {
      this.record("cut", name, { text: describe(error.cause ?? error) });
      throw error;
    }
    if (["always", "reject"].includes(op.fail) || (op.fail && isFirst(label, name))) {
      this.record("fail", name);
      if (op.fail === "reject") throw new Reject("planned");
      if (op.fail === "once" || op.fail === "always") throw new Planned("planned");
      throw new RetryLater("200ms", "planned", { countAttempt: op.fail === "later" });
    }
    this.record("end", name);
    return label + ".".repeat(op.size);
  }

  async work(op) {
    return [await this.function(op)];
  }

  async step(op) {
    const hasOptions = Object.keys(op.options).length > 0;
    const steps = hasOptions ? this.job.options(convert(op.options)) : this.job;
    return [await steps.step(op.name, () => this.function(op))];
  }

  async parallel(op) {
    await Promise.all(op.branches.map((branch) => this.perform(branch)));
  }

  async wait(op) {
    await this.job.wait(op.name, op.ms);
  }

  async signal(op) {
    await this.job.waitForSignal(op.name);
  }

  async ask(op) {
    await this.job.ask(op.name, this.label);
  }

  child = (index) => ({ label: `${this.label}-${index}` });

  async call(op) {
    return [await this.job.call(op.name, tasks[op.child], this.child(0), convert(op.options))];
  }

  async map(op) {
    const items = [0, 1].map(this.child);
    return (await this.job.map(op.name, tasks[op.child], items, convert(op.options))).toArray();
  }

  async first(op) {
    const child = await this.job.start(
      "child",
      tasks[op.child],
      this.child(0),
      convert(op.options),
    );
    return [(await this.job.first(op.name, [child, "never"])).value];
  }

  async restart() {
    if (!this.label.endsWith("+")) await this.job.restart({ label: `${this.label}+` });
  }
}

const { middleware, ...appOptions } = plan.app;
export const app = new App(convert(appOptions));
if (middleware) app.use({ run: (_, next) => next() });

app.onSettled(({ job, state, error }) => {
  record("settled", { job, name: state, text: describe(error) });
});

const endless = { attempts: 0, timeout: null, atMostOnce: false, retryOn: null };
const hook = app.task("hook", endless, (ended, { id }) => {
  const { job, state: name, begun } = ended;
  record("hook", {
    job,
    label: ended.arguments.label,
    name,
    begun,
    values: Object.keys(ended.steps),
    text: id,
  });
});

const tasks = {};
for (const task of plan.tasks) {
  const handler = ({ label }, job) => new Run(task, label, job).body();
  tasks[task.name] = app.task(task.name, convert(task.options), handler);
}

const origin = { plan: plan.name, program: process.env.COMBINED_PROGRAM };

/** One call of a subscriber's handler. */
class Call {
  constructor(subscriber, job) {
    const fields = { name: subscriber.name, run: `${process.pid}.${runs++}` };
    Object.assign(this, { subscriber, job, fields });
  }

  record(what, { label }, fields) {
    record(`event ${what}`, { label, ...origin, ...this.fields, ...fields });
  }

  /** Each event has its label, id and value. In a batch, it also has the library's `inBatch`. */
  async handle(events) {
    const { by, rollsBack, aborts } = this.subscriber;
    for (const event of events) {
      const { value, id } = event;
      const [kind, values] = value === null ? ["null", []] : [value.type, [value.label]];
      this.record("begins", event, { kind, values, text: id });
    }
    for (const event of events) await this.work(event);
    const failed = events.filter((event) => this.fails(event));
    if (failed.length > 0 && by !== "event") {
      if (by === "timeout") await this.pause(() => false);
      throw new Planned("planned");
    }
    const outcome = failed.length > 0 && rollsBack ? "undone" : "handled";
    let isAborted = false;
    for (const event of events) {
      if (event.inBatch?.blocked) continue;
      if (failed.includes(event) || isAborted) {
        event.inBatch.fail(new Planned("planned"));
        isAborted = aborts;
      }
      if (!failed.includes(event)) this.record(outcome, event);
    }
  }

  async pause(until) {
    while (!until()) await setTimeout(100, null, { signal: this.job.signal });
  }

  async work(event) {
    const [{ gate, starts }, { label, id, value }] = [this.subscriber, event];
    try {
      await this.pause(() => isOpen(gate));
      if (starts && value?.type === "refunded") {
        await tasks[starts].publish({ label }, { id: `${starts}-${id}` });
      }
    } catch (error) {
      this.record("cut", event, { text: describe(error.cause ?? error) });
      throw error;
    }
  }

  fails(event) {
    const { fail, bad, name } = this.subscriber;
    const isBad = fail && event.label.endsWith(bad);
    const fails = isBad && (fail === "always" || isFirst(event.label, name));
    if (fails) this.record("failed", event);
    return fails;
  }
}

function subscribe(subscriber) {
  const { name, options, batch } = subscriber;
  if (batch) {
    topic.batchSubscriber(name, convert(options), (events, job) =>
      new Call(subscriber, job).handle(events.map(withLabel)),
    );
  } else {
    topic.subscriber(name, convert(options), (value, job) =>
      new Call(subscriber, job).handle([{ label: job.headers.label, id: job.eventId, value }]),
    );
  }
}

function withLabel(event) {
  const { headers, id, value } = event;
  return { label: headers.label, id, value, inBatch: event };
}

for (const name of plan.topic?.tasks ?? []) {
  tasks[name] = app.task(name, { queue: "shared", ...endless }, ({ label }, job) => {
    record("followed", { name, label, job: job.id });
  });
}

const topic = plan.topic && app.topic(plan.topic.name, { schema: union(plan.topic.kinds) });
plan.topic?.subscribers.forEach(subscribe);

async function sync() {
  await app.sync();
  record("synced", origin);
}

async function publishEvents(events) {
  for (const { label, key, kind, gate } of events) {
    while (!isOpen(gate)) await setTimeout(100);
    const value = kind === "null" ? null : { type: kind, label };
    record("event publish", { label, kind, ...origin });
    try {
      const id = await topic.publish(value, { key, headers: { label } });
      record("event stored", { label, kind, text: id });
    } catch (error) {
      if (error instanceof InvalidError) throw error;
      return; // it may still be stored, and must not overtake the next one
    }
  }
}

async function publishBulk(noun, target, items) {
  async function* pull() {
    for (const { label, kind, gate, size } of items) {
      while (!isOpen(gate)) await setTimeout(100);
      record(`${noun} publish`, { label, kind, ...origin });
      yield { ...(noun === "event" && { type: kind }), label: label + ".".repeat(size) };
    }
  }
  let taken = 0;
  const optionsOf = () => {
    const { label, key } = items[taken++];
    return noun === "event" ? { id: label, key, headers: { label } } : { id: label };
  };
  const told = await target.publishMany(pull(), optionsOf).then(
    (stored) => ({ stored, alsoStored: [], unknown: [] }),
    (error) => (error.name === "PublishManyError" ? error : Promise.reject(error)),
  );
  for (const [index, { label, kind }] of items.entries()) {
    if (index < told.stored || told.alsoStored.includes(index)) {
      record(`${noun} stored`, { label, kind, text: label });
    } else {
      const fate = told.unknown.includes(index) ? "unknown" : "unstored";
      record(`${noun} ${fate}`, { label, text: describe(told) });
    }
  }
}

async function awaitResult(handle, label) {
  const outcome = await handle.result().then(
    (result) => ({ name: "done", text: unpadded(result ?? "") }),
    (error) =>
      error instanceof JobFailedError ? { name: error.job.state } : { text: describe(error) },
  );
  record("result", { label, job: handle.id, ...outcome });
}

async function publish(task) {
  while (!isOpen(task.gate)) await setTimeout(100);
  const results = [];
  for (const label of task.labels) {
    try {
      record("publish", { label });
      const handle = await tasks[task.name].publish({ label }, convert(task.publish));
      record("published", { label, job: handle.id });
      results.push(awaitResult(handle, label));
    } catch (error) {
      record("refused", { label, text: describe(error) });
    }
  }
  await Promise.all(results);
}

function work() {
  const { queues: listed, ...options } = plan.worker;
  const queues = listed?.split(",") ?? plan.tasks.map((task) => task.options.queue);
  if (topic && !listed) queues.push("shared", topic.name);
  const slots = Object.fromEntries(queues.map((queue) => [queue, options.concurrency]));
  app.work(slots, { ...convert(options), signals: true });
}

const command = process.argv[2];
if (command === "work") {
  work();
} else if (command === "serve") {
  const [events] = plan.topic.keys;
  work();
  record("worker started", origin);
  await publishEvents(events.slice(0, 2));
  await sync();
  await publishEvents(events.slice(2));
} else if (command === "publish" || command === "deploy") {
  if (plan.topic?.sync) await sync();
  const published = command === "publish" ? plan.tasks.map(publish) : [];
  if (plan.topic?.bulk) {
    const { events, jobs } = plan.topic.bulk;
    published.push(publishBulk("event", topic, events), publishBulk("job", tasks.bulk, jobs));
  }
  await Promise.all([...published, ...(plan.topic?.keys ?? []).map(publishEvents)]);
}
