import { randomUUID } from "node:crypto";
import { BadRequestException, Body, Controller, Get, Header, Param, Post } from "@nestjs/common";
import { z } from "zod";
import { Database } from "./database";
import { Order, sendReceipt } from "./tasks";

const Form = Order.omit({ id: true }).extend({ email: z.email() });
const Progress = z.object({ done: z.int(), total: z.int() }).catch({ done: 0, total: 1 });

@Controller()
export class OrdersController {
  constructor(private readonly database: Database) {}

  @Post("orders")
  async order(@Body() body: unknown): Promise<{ job: string }> {
    const form = Form.safeParse(body);
    if (!form.success) throw new BadRequestException(z.prettifyError(form.error));
    const { email, ...order } = { ...form.data, id: randomUUID() };
    await this.database.save(order, email);
    return { job: (await sendReceipt.publish(order)).id };
  }

  // Ids of jobs can be guessed. A real shop checks who owns this one.
  @Get("receipts/:job")
  @Header("Refresh", "1")
  async progress(@Param("job") id: string): Promise<string> {
    const { state, progress } = await sendReceipt.job(id).info();
    const { done, total } = Progress.parse(progress);
    return state === "running" ? `<progress value="${done}" max="${total}"></progress>` : state;
  }
}
