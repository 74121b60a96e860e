// Runs the cases of clients/conformance, with a broker and with the fake.
import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import {
  App,
  type AppWorker,
  type JobHandle,
  type JobInfo,
  type Queue,
  type Recorder,
  type Task,
} from "mortarmq";
import { z } from "zod";
import {
  cases,
  expand,
  features,
  type Case,
  type Event,
  type Script,
  type Words,
} from "./conformance/cases.js";
import { Run, type Surroundings } from "./conformance/run.js";
import { broker, newQueue } from "./helpers.js";

type Handle = Omit<JobHandle, "result">;

const patienceMillis = 60_000;
const schema = z.object({
  n: z.number().optional(),
  data: z.record(z.string(), z.unknown()).optional(),
  order: z.object({ id: z.number() }).optional(),
});

const camelCase = (name: string) =>
  name.replaceAll(/_(.)/g, (_, letter: string) => letter.toUpperCase());
const stateOf = (info: JobInfo) => (info.suspended ? "suspended" : info.state);

function assertFields(all: Words, wanted: Words): void {
  assert.deepEqual(
    Object.fromEntries(Object.keys(wanted).map((name) => [name, all[name] ?? null])),
    wanted,
  );
}

/** The app of one case, with a worker or a fake, and what has happened in it. */
class World implements Surroundings {
  readonly tasks = new Map<string, Task<Words, unknown>>();
  readonly effects: string[] = [];
  readonly labels = new Map<string, string>();
  readonly unknown: string[] = [];
  /** By label. "" is the last one published. */
  readonly #jobs = new Map<string, Handle>();
  readonly #runs = new Map<string, number>();
  readonly #log: string[] = [];
  readonly #prefix = `${newQueue().name}-`;
  readonly #case: Case;
  #app!: App;
  readonly #main: Queue;
  readonly #fake: Recorder | undefined;
  #worker: AppWorker | undefined;

  constructor(given: Case, backend: string) {
    this.#case = given;
    this.#deploy(given.tasks);
    if (backend === "fake") this.#fake = this.#app.testing();
    this.#main = this.#app.client.queue(`${this.#prefix}main`);
  }

  options(written: Words): object {
    const options = Object.fromEntries(
      Object.entries(written).map(([name, value]) => [camelCase(name), value]),
    );
    if (options.queue) options.queue = this.#prefix + String(options.queue);
    return options;
  }

  async happen(e: Event): Promise<unknown> {
    switch (e.verb) {
      case "publish": {
        const job = await this.tasks
          .get(e.subject)!
          .publish(expand(e.args) as Words, this.options(e.options));
        assert.equal(job.deduplicated, e.deduplicated);
        return this.#remember(e.label ?? e.subject, job);
      }
      case "publish_json":
        return this.#remember(e.subject, await this.#main.publish(e.json, { task: e.subject }));
      case "signal":
        if (e.unique) return this.#main.signal(e.unique, e.subject, expand(e.value), { id: e.id });
        return this.#jobs.get(e.job)!.signal(e.subject, expand(e.value), { id: e.id });
      case "call_in_place":
        return this.tasks.get(e.subject)!.run({});
      case "create":
        return broker.client().queue(this.#main.name).create({ settings: e.subject });
      case "schedule":
        return this.#main.schedules.set(e.subject, { every: "300d", task: e.task, value: {} });
      case "deploy":
        await this.close();
        return this.#deploy(e.subject);
      case "sync":
        return this.#app.sync();
      case "cancel":
        return this.#jobs.get(e.subject)!.cancel();
      case "retry": {
        const { successor } = await this.#jobs.get(e.subject)!.retry({ skipFailed: e.skip_failed });
        if (!successor) return;
        const job = this.tasks.get(e.subject)!.job(successor);
        return this.#jobs.set(e.subject, job).set("", job);
      }
      case "expect":
        return this.#expect(e);
      case "effects":
        return assert.deepEqual(this.effects, e.subject);
      case "counts": {
        const counts: Record<string, number> = {};
        for (const effect of this.effects) counts[effect] = (counts[effect] ?? 0) + 1;
        return assert.deepEqual(counts, e.subject);
      }
      case "stored": {
        if (this.#fake) return;
        // A JobInfo has only some of the fields.
        const answer = await fetch(
          `${broker.url}/v1/topics/${this.#main.name}/jobs/${this.#jobs.get(e.job)!.id}`,
        );
        return assertFields((await answer.json()) as Words, e.subject);
      }
      case "settings":
        if (this.#fake) return;
        return assertFields((await this.#main.info()).settings, e.subject);
      case "logged":
        await this.close();
        return assert.equal(
          this.#log.filter((line) => line.match(e.subject)).length,
          e.times,
          `the log is: ${this.#log.join("\n")}`,
        );
      default:
        return e satisfies never;
    }
  }

  async close(): Promise<void> {
    await this.#worker?.close({ grace: 0 });
  }

  #deploy(tasks: Case["tasks"]): void {
    const { strict, queues, middleware } = this.#case;
    const logger = { warn: (line: string) => this.#log.push(line) };
    this.#app = new App({ url: broker.url, strict, logger });
    this.#worker = undefined;
    const main = { delivery_max_attempts: 1, retry_backoff_base_ms: 0 };
    for (const [name, settings] of Object.entries({ main, ...queues })) {
      this.#app.queue(this.#prefix + name, settings);
    }
    for (const [name, { do: script, ...options }] of Object.entries(tasks)) {
      this.#define(name, script, options);
    }
    if (middleware) this.#useMiddleware();
  }

  #define(name: string, script: Script, options: Words): void {
    const task = this.#app.task<Words, Words>(name, {
      ...this.options({ queue: "main", ...options }),
      schema,
    });
    task.handle(({ n = 0, data = null, order = null }, job) => {
      const label = `${name} ${n}`;
      const run = (this.#runs.get(label) ?? 0) + 1;
      this.#runs.set(label, run);
      this.#jobs.set(label, task.job(job.id, { queue: job.queue }));
      return new Run(this, job, { n, data, order, run }).script(script);
    });
    this.tasks.set(name, task);
  }

  #useMiddleware(): void {
    this.#app.use({
      publish: (call, next) => {
        call.options.headers.tenant = "acme";
        return next();
      },
      run: async (job, next) => {
        try {
          const result = await next();
          this.effects.push(`${job.task} returned`);
          return result;
        } catch (error) {
          this.effects.push(`${job.task} failed`);
          throw error;
        }
      },
    });
  }

  #remember(label: string, job: Handle): void {
    this.#jobs.set(label, job).set("", job);
    if (!this.labels.has(job.id)) this.labels.set(job.id, label);
  }

  async #expect(e: Event & { verb: "expect" }): Promise<void> {
    const deadline = Date.now() + patienceMillis;
    const isExpected = (info: JobInfo) =>
      stateOf(info) === e.subject && info.waitsFor?.name === e.waits_for;
    const isDecided = (info?: JobInfo) =>
      info && (isExpected(info) || ["done", "dead", "cancelled"].includes(info.state));
    let info = await this.#jobs.get(e.job)?.info();
    for (
      let round = 0;
      !isDecided(info) && (this.#fake ? round < 2 : Date.now() < deadline);
      round++
    ) {
      await this.#work(round);
      info = await this.#jobs.get(e.job)?.info();
    }
    assert.ok(info, "the job has never run");
    assert.ok(
      isExpected(info),
      `the job is ${stateOf(info)}: ${info.waitsFor?.name ?? info.error}`,
    );
    assert.match(info.error ?? "", new RegExp(e.error));
    if (e.result !== undefined) assert.deepEqual(info.result?.json() ?? null, expand(e.result));
  }

  #work(round: number): Promise<void> {
    if (this.#fake) return this.#fake.drain({ throws: false, skipWaits: round > 0 });
    this.#worker ??= this.#app.work(undefined, {
      concurrency: this.#case.large ? 50 : 1,
      signals: false,
    });
    return sleep(10 + 2 * round);
  }
}

for (const backend of ["broker", "fake"]) {
  const isAmong = (places: string[]) =>
    places.some((place) => ["typescript", backend, `typescript ${backend}`].includes(place));

  describe(`conformance with the ${backend}`, { concurrency: 4 }, () => {
    for (const [name, given] of cases) {
      const lacking = given.needs.find((need) => isAmong(features[need]!));
      test(name, { skip: lacking && `it lacks ${lacking}` }, async (t) => {
        const world = new World(given, backend);
        t.after(() => world.close());
        for (const [i, event] of given.events.entries()) {
          if (!isAmong(event.only) || isAmong(event.except)) continue;
          try {
            if (event.refused) await assert.rejects(world.happen(event), new RegExp(event.refused));
            else await world.happen(event);
          } catch (cause) {
            throw new Error(
              `event ${i + 1} (${event.verb}) with the ${backend}: ${String(cause)}`,
              { cause },
            );
          }
        }
        assert.deepEqual(world.unknown, []);
      });
    }
  });
}
