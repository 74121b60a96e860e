import { Client } from "mortarmq";
import { startBroker } from "mortarmq/testing";
import { expect, onTestFinished, test, vi } from "vitest";

const queue = new Client().queue("vitest");

test("a client of a module reaches the test's broker, with fake timers", async () => {
  vi.useFakeTimers();
  const broker = await startBroker({ redirect: true });
  const worker = queue.work((job) => job.text().toUpperCase());
  onTestFinished(() => worker.close().then(broker.stop));
  const { id } = await queue.publish("hello");
  expect((await broker.client().queue("vitest").job(id).result()).text()).toBe("HELLO");
}, 60_000);
