import { setTimeout as sleep } from "node:timers/promises";
import { Inject, Injectable, Logger, Module } from "@nestjs/common";
import { NestFactory, REQUEST } from "@nestjs/core";
import { App as Tasks, Client, Reject, type Job } from "mortarmq";
import { Handles, TasksModule } from "mortarmq/nestjs";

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

const tasks = new Tasks();
const whoAmI = tasks.task<{ user: string }, string>("who", { queue: "nest-tasks" });

@Injectable()
class PerJob {
  constructor(@Inject(REQUEST) private readonly request: Job) {}

  @Handles(whoAmI)
  who({ user }: { user: string }): string {
    return `${user} in ${this.request.id}`;
  }
}

export class Mistaken {
  // @ts-expect-error a wrong argument
  @Handles(whoAmI)
  who({ user }: { user: number }): string {
    return user.toFixed();
  }
}

@Module({
  imports: [TasksModule.forRoot(tasks)],
  providers: [Mail, PerJob, { provide: Client, useValue: new Client() }],
})
class App {}

void NestFactory.createApplicationContext(App).then((app) => app.enableShutdownHooks());
