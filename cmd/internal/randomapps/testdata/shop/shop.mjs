// Is shop.py in TypeScript's library.
import { existsSync, openSync, readFileSync, writeSync } from "node:fs";
import { setTimeout } from "node:timers/promises";
import { App, ChildFailed, Reject } from "mortarmq";

const directory = process.env.COMBINED_DIR;
const roles = JSON.parse(readFileSync(`${directory}/roles.json`, "utf8"));
const diary = openSync(`${directory}/diary`, "a");

const canary = ({ customer, role }, place) =>
  `${roles[role].foreign ? "plain" : "canary"}-${customer}-${role}-${place}`;
const label = ({ customer, role, n }) => `${customer} ${role} ${n}`;
const isOpen = ({ customer }, gate) => existsSync(`${directory}/${gate}-${customer}`);
const record = (what, fields) =>
  writeSync(diary, `${JSON.stringify({ what, run: String(process.pid), ...fields })}\n`);

function next({ customer, role: before, n }, role) {
  const work = { customer, role, n: role === before ? n + 1 : 0 };
  return { ...work, text: canary(work, "argument") };
}

const keyOf = ({ customer }, { key }) =>
  key && { key: key === "customer" ? `canary-${customer}-key` : key };

async function publish(before, op) {
  const work = next(before, op.role);
  const options = { id: canary(work, `id${work.n}`), ...keyOf(work, op) };
  if (op.do === "emit") return void (await events.publish(work, options));
  const { queue } = roles[work.role];
  const { id } = await tasks[queue].publish(work, { ...options, delay: op.ms });
  record("published", { label: label(work), job: id, text: `typescript-${queue}` });
}

const call = (work, op, job) =>
  job.call(op.role, tasks.main, next(work, op.role), { parentStream: true, ...keyOf(work, op) });

const ops = {
  effect(work, _, job) {
    const place = roles[work.role].queue && { job: job.id, text: job.queue };
    record("effect", { label: label(work), ...place });
  },
  async report(work, _, job) {
    job.log.info(canary(work, "log"));
    job.progress(canary(work, "progress"));
    await job.setStatus("at", canary(work, "status"));
    await job.write(canary(work, "chunk"));
  },
  async step(work, op, job) {
    await job.step("work", async () => `${await perform(work, op.body, job)}-step`);
    record("stored", { job: job.id });
  },
  signal: (_work, _op, job) => job.waitForSignal("paid"),
  call,
  async try(work, op, job) {
    try {
      await call(work, op, job);
    } catch (error) {
      if (!(error instanceof ChildFailed)) throw error;
    }
  },
  publish,
  emit: publish,
  sleep: (_, op) => setTimeout(op.ms),
  async gate(work, op, job) {
    record("waits", { label: label(work) });
    while (!isOpen(work, "gate")) await setTimeout(200);
    await perform(work, op.body, job).finally(() => record("passed", { label: label(work) }));
  },
  repeat: (work, op, job) => isOpen(work, "over") || perform(work, op.body, job),
  reject(work) {
    throw new Reject(canary(work, "error"));
  },
};

async function perform(work, script, job) {
  for (const op of script ?? []) await ops[op.do](work, op, job);
  return canary(work, "result");
}

const play = (work, job) => perform(work, roles[work.role].script, job);

const app = new App({ name: "typescript", defaults: { attempts: 0 } });
const events = app.topic("typescript-events");
const hook = app.task("hook", { queue: "typescript-main" }, ({ arguments: work }, job) =>
  play(next(work, `${work.role}-hook`), job),
);
const tasks = {};
for (const name of ["main", "idle", "busy"]) {
  tasks[name] = app.task(name, { queue: `typescript-${name}`, onDead: hook }, play);
}

events.subscriber("single", { start: "earliest" }, async (work, job) => {
  await play(next(work, `${work.role}-single`), job);
});
events.batchSubscriber("batch", { start: "earliest", interval: "500ms" }, async (all, job) => {
  for (const { value } of all) await play(next(value, `${value.role}-batch`), job);
});

app.onSettled(async ({ job, task, state, arguments: work }) => {
  if (!(task in tasks) || state !== "done") return;
  record("stored", { job });
  for (const op of roles[work.role].settled ?? []) await publish(work, op);
});

app.work(undefined, { concurrency: 96, lease: "20s" });
