// The entry point for mortarmq-worker: the same shop without its web server.
import "./tracing";
import type { INestApplicationContext } from "@nestjs/common";
import { NestFactory } from "@nestjs/core";
import { ShopModule } from "./shop.module";

export { app } from "./tasks";
export const setup = (): Promise<INestApplicationContext> =>
  NestFactory.createApplicationContext(ShopModule);
