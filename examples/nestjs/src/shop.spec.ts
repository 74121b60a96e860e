// These tests need neither a broker nor a database.
import { Test, type TestingModule } from "@nestjs/testing";
import type { Recorder } from "mortarmq";
import { Database } from "./database";
import { OrdersController } from "./orders.controller";
import { ShopModule } from "./shop.module";
import { app, sumUp } from "./tasks";

const form = { email: "anna@example.com", delivery: "2030-05-17", total: "19.90", items: 2 };
const database = { save: jest.fn(), emailOf: () => form.email, sales: () => "39.80" };
let shop: TestingModule;
let tasks: Recorder;

beforeEach(async () => {
  tasks = app.testing();
  shop = await Test.createTestingModule({ imports: [ShopModule] })
    .overrideProvider(Database)
    .useValue(database)
    .compile();
  await shop.init();
});

afterEach(() => shop.close());

test("an order gets its receipt", async () => {
  await shop.get(OrdersController).order(form);
  expect(tasks.jobs).toMatchObject([{ task: "receipts.send", args: { total: "19.90" } }]);
  await tasks.drain();
  expect(tasks.jobs).toMatchObject([
    { progress: { done: 2 }, result: "To anna@example.com: 19.90 EUR, arriving 2030-05-17" },
  ]);
});

test("an order that is not committed gets none", async () => {
  database.save.mockRejectedValueOnce(new Error("rolled back"));
  await expect(shop.get(OrdersController).order(form)).rejects.toThrow("rolled back");
  expect(tasks.jobs).toEqual([]);
});

test("the nightly task sums up the sales", async () => {
  expect(await sumUp.run()).toBe("39.80");
});
