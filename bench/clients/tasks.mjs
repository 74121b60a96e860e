// The application for our worker command.
import { count, keepsJobs } from "./driver.mjs";

const { BENCH_ADDR, BENCH_BUILD } = process.env;
const { App } = await import(`${BENCH_BUILD}/mortarmq/index.js`);

export const app = new App({ url: `http://${BENCH_ADDR}`, strict: true, history: keepsJobs ? "7d" : undefined });
export const empty = app.task("empty", { queue: "jobs" }, async (args) => count(args.value));
