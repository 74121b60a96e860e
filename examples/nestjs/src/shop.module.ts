import { Module } from "@nestjs/common";
import { TasksModule } from "mortarmq/nestjs";
import { Database } from "./database";
import { Office } from "./office";
import { OrdersController } from "./orders.controller";
import { app } from "./tasks";

@Module({
  imports: [TasksModule.forRoot(app, { concurrency: 8 })],
  controllers: [OrdersController],
  providers: [Database, Office],
})
export class ShopModule {}
