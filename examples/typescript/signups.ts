// Sends three events of one user, and handles them in order.
import { randomUUID } from "node:crypto";
import { CreateQueueCommand, SendMessageCommand, SQSClient } from "@aws-sdk/client-sqs";
import { Consumer } from "sqs-consumer";

process.env.AWS_EC2_METADATA_DISABLED = "true";

// Only these options differ from a program for AWS.
const sqs = new SQSClient({
  endpoint: process.env.MORTARMQ_URL ?? "http://127.0.0.1:7180",
  region: "us-east-1",
  credentials: {
    accessKeyId: "unused",
    secretAccessKey: "unused",
    sessionToken: process.env.MORTARMQ_TOKEN,
  },
});

const { QueueUrl } = await sqs.send(
  new CreateQueueCommand({ QueueName: "signups.fifo", Attributes: { FifoQueue: "true" } }),
);
if (!QueueUrl) throw new Error("CreateQueue returned no URL");

const events = ["anna signed up", "anna confirmed", "anna paid"];
for (const event of events) {
  await sqs.send(
    new SendMessageCommand({
      QueueUrl,
      MessageBody: event,
      MessageGroupId: "anna",
      MessageDeduplicationId: randomUUID(),
    }),
  );
}

const consumer = Consumer.create({
  sqs,
  queueUrl: QueueUrl,
  suppressFifoWarning: true, // one message at a time keeps the order
  handleMessage: async (message) => {
    console.log(message.Body);
    return message; // this deletes it; an exception leaves it for a retry
  },
});

let left = events.length;
consumer.on("message_processed", () => {
  left -= 1;
  if (left === 0) consumer.stop({ abort: true });
});
consumer.on("error", (error) => console.error(error));
consumer.start();
