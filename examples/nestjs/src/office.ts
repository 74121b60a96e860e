import { setTimeout as sleep } from "node:timers/promises";
import { Injectable, Logger } from "@nestjs/common";
import type { Job } from "mortarmq";
import { Handles } from "mortarmq/nestjs";
import { Database } from "./database";
import { sendReceipt, sumUp, type Order } from "./tasks";

@Injectable()
export class Office {
  constructor(private readonly database: Database) {}

  @Handles(sendReceipt)
  async sendReceipt({ id, delivery, total, items }: Order, job: Job): Promise<string> {
    for (let done = 1; done <= items; done++) {
      await sleep(100, undefined, { signal: job.signal }); // stands for rendering a page
      job.progress({ done, total: items });
    }
    const mail = `To ${await this.database.emailOf(id)}: ${total} EUR, arriving ${delivery.toISOString().slice(0, 10)}`;
    Logger.log(mail); // stands for sending it
    return mail;
  }

  @Handles(sumUp)
  sumUp(): Promise<string> {
    return this.database.sales();
  }
}
