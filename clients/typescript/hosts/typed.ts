import { Client, NotFoundError, type WorkerOptions } from "mortarmq";
import type { TestBroker } from "mortarmq/testing";

export const clientOf = (broker: TestBroker): Client => broker.client();

export const loggers: WorkerOptions["logger"][] = [
  { warn: (message) => message.length },
  { warn() {}, error: (message, error) => [message.length, error] },
  new (class {
    warn(): void {}
    error(_code: number): void {}
  })(),
];

new Client()
  .queue("missing")
  .info()
  .catch((error) => console.log(error instanceof NotFoundError));
