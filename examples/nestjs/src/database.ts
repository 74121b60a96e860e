import { Injectable, Logger } from "@nestjs/common";
import { Pool } from "pg";
import type { Order } from "./tasks";

@Injectable()
export class Database {
  private readonly pool = new Pool().on("error", (error) => Logger.warn(error.message));

  async onModuleInit(): Promise<void> {
    await this.pool.query(
      "CREATE TABLE IF NOT EXISTS orders (id uuid PRIMARY KEY, email text NOT NULL, total numeric CHECK (total > 0))",
    );
  }

  onModuleDestroy(): Promise<void> {
    return this.pool.end();
  }

  /** Resolves after the commit. */
  async save(order: Order, email: string): Promise<void> {
    await this.pool.query("INSERT INTO orders VALUES ($1, $2, $3)", [order.id, email, order.total]);
  }

  async emailOf(id: string): Promise<string> {
    return (await this.pool.query("SELECT email FROM orders WHERE id = $1", [id])).rows[0].email;
  }

  async sales(): Promise<string> {
    return (await this.pool.query("SELECT coalesce(sum(total), 0) AS sales FROM orders")).rows[0]
      .sales;
  }
}
