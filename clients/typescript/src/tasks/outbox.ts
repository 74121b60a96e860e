import { isUtf8 } from "node:buffer";
import { invalid } from "../common/errors.js";
import { jobWithoutId } from "../queues/handle.js";

/**
 * A client of `pg`, or anything else that runs a statement with the parameters $1, $2 and so on.
 */
interface Connection {
  query(sql: string, parameters: (string | null)[]): PromiseLike<unknown>;
}

interface PrismaTransaction {
  $executeRawUnsafe(sql: string, ...parameters: (string | null)[]): PromiseLike<unknown>;
}

/** What has the application's transaction. */
export type Outbox = Connection | PrismaTransaction;

const isPrisma = (outbox: Outbox): outbox is PrismaTransaction =>
  typeof (outbox as PrismaTransaction)?.$executeRawUnsafe === "function";

// All parameters are text, so no driver encodes the JSON a second time.
const insert =
  "INSERT INTO mortarmq_outbox (queue, key, value, options, new_queue) VALUES ($1, $2, $3, " +
  "$4::text::jsonb, $5::text::jsonb)";

export function checkOutbox(outbox: Outbox): void {
  if (isPrisma(outbox) || typeof outbox?.query === "function") return;
  throw invalid(
    "outbox takes the client of pg that has the transaction, an object with its method query, " +
      "or a transaction of Prisma",
  );
}

/** Inserts an item of toItem. It never begins or ends a transaction. */
export async function insertJob(
  outbox: Outbox,
  queue: string,
  item: Record<string, unknown>,
  newQueue: object,
): Promise<void> {
  const options = { ...item };
  const key = takeColumn(options, "key");
  const value = takeColumn(options, "value");
  const parameters = [queue, key, value, JSON.stringify(options), JSON.stringify(newQueue)];
  // Prisma calls it unsafe because the statement is a string. The parameters are still bound.
  await (isPrisma(outbox)
    ? outbox.$executeRawUnsafe(insert, ...parameters)
    : outbox.query(insert, parameters));
}

/**
 * Uses base64 only for what a column of text cannot hold. So a key has one spelling in all
 * languages, by which the relay keeps its order.
 */
function takeColumn(options: Record<string, unknown>, name: string): string | null {
  if (options[name] === undefined) return null;
  const bytes = Buffer.from(
    options[name] as string,
    options[`${name}_encoding`] as "base64" | undefined,
  );
  const encoding = isUtf8(bytes) && !bytes.includes(0) ? undefined : "base64";
  options[name] = undefined;
  options[`${name}_encoding`] = encoding;
  return bytes.toString(encoding);
}

export const jobInOutbox = jobWithoutId(
  "a job in the outbox has no id yet: find it later by its `unique`",
);
