// BullMQ on the server at BENCH_ADDR, which is a Redis or the URL of a PostgreSQL.
import { createRequire } from "node:module";

const { BENCH_ADDR, BENCH_PEERS } = process.env;
const bullmq = createRequire(`${BENCH_PEERS}/node/`)("bullmq");
const onPostgres = BENCH_ADDR.startsWith("postgresql:");
if (onPostgres) bullmq.setDefaultBackendFactory(bullmq.createPostgresBackend);

const [host, port] = BENCH_ADDR.split(":");
export const connection = onPostgres ? { connectionString: BENCH_ADDR, migrate: true } : { host, port: Number(port) };
export const { FlowProducer, Queue, Worker } = bullmq;
