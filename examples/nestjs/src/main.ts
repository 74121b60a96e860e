import "./tracing";
import { NestFactory } from "@nestjs/core";
import { ShopModule } from "./shop.module";

async function main(): Promise<void> {
  const shop = await NestFactory.create(ShopModule);
  await shop.enableShutdownHooks().listen(process.env.PORT ?? 3000, "127.0.0.1");
  console.log(`listening on ${await shop.getUrl()}`);
}

void main();
