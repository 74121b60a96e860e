import { Client, NotFoundError } from "mortarmq";

const queue = new Client().queue("next");

export async function POST(request) {
  const job = await queue.publish(await request.text());
  // This client is from another copy of the package, in the bundle of instrumentation.js.
  const error = await globalThis.client
    .queue("missing")
    .info()
    .catch((refusal) => refusal);
  return Response.json({
    result: (await job.result()).text(),
    sameClasses: error instanceof NotFoundError,
  });
}
