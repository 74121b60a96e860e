import { App, Client } from "mortarmq";
import { startBroker } from "mortarmq/testing";
import { expect, onTestFinished, test, vi } from "vitest";

const queue = new Client().queue("vitest");

test("a simulation finds a repeated call of a mock, with fake timers", async () => {
  vi.useFakeTimers();
  const app = new App();
  let charge;
  const order = app.task("order", {}, async (_, job) => {
    await new Promise((resolve) => setTimeout(resolve, 100));
    await job.options({ timeout: "1m" }).step("charge", () => charge());
  });
  const scenario = async (sim) => {
    charge = sim.service(
      vi.fn(async () => {}),
      { name: "charge" },
    );
    await order.publish({});
    await sim.run();
    expect(charge).toHaveBeenCalledOnce();
  };
  await expect(app.simulate(scenario, { without: ["response lost"] })).rejects.toThrow(
    "the scenario fails with: step timeout at charge",
  );
}, 60_000);

test("a test replays each step, with fake timers", async () => {
  vi.useFakeTimers();
  const app = new App();
  const add = (sum) => void (sum.total += 7); // the handler's text does not show this change
  const order = app.task("order", {}, async (_, job) => {
    const sum = { total: 0 };
    await job.step("add", () => add(sum));
    await job.step("mail", () => {});
    return sum.total;
  });
  app.testing();
  expect(await (await order.publish({})).result()).toBe(0);
}, 60_000);

test("a client of a module reaches the test's broker, with fake timers", async () => {
  vi.useFakeTimers();
  const broker = await startBroker({ redirect: true });
  const worker = queue.work((job) => job.text().toUpperCase());
  onTestFinished(() => worker.close().then(broker.stop));
  const { id } = await queue.publish("hello");
  expect((await broker.client().queue("vitest").job(id).result()).text()).toBe("HELLO");
}, 60_000);
