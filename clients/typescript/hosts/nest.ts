import { setTimeout as sleep } from "node:timers/promises";
import { Injectable, Logger, Module } from "@nestjs/common";
import { NestFactory } from "@nestjs/core";
import { Client, Reject, type Job } from "mortarmq";

async function handle(job: Job): Promise<string> {
  if (job.text() === "bad") throw new Reject("no such user");
  console.log("started");
  await sleep(2500, undefined, { signal: job.signal });
  return "sent";
}

@Injectable()
class Mail {
  constructor(private readonly client: Client) {}

  onModuleInit(): void {
    this.client.queue("nest").work(handle, { logger: new Logger("mail") });
    setInterval(() => {}, 1000); // as a pool has
  }

  // It takes so long that the signal which Nest repeats could be a person's second one.
  onApplicationShutdown(): Promise<void> {
    return sleep(700);
  }
}

@Module({ providers: [Mail, { provide: Client, useValue: new Client() }] })
class App {}

void NestFactory.createApplicationContext(App).then((app) => app.enableShutdownHooks());
