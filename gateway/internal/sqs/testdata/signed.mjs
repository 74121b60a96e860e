// Checks signed requests of the SDK for JavaScript at each URL in the arguments.
// The broker must have the access key that the environment names.
import assert from "node:assert/strict";
import { SQS } from "@aws-sdk/client-sqs";

for (const endpoint of process.argv.slice(2)) {
  const client = (options) => new SQS({ endpoint, maxAttempts: 1, ...options });
  const sqs = client();
  const { QueueUrl } = await sqs.createQueue({ QueueName: "signed" });
  await sqs.sendMessage({ QueueUrl, MessageBody: "größe" });
  const [message] = (await sqs.receiveMessage({ QueueUrl, WaitTimeSeconds: 20 })).Messages;
  assert.equal(message.Body, "größe");
  await sqs.deleteMessage({ QueueUrl, ReceiptHandle: message.ReceiptHandle });

  const mismatch = { Code: "SignatureDoesNotMatch", message: /does not match/ };
  const credentials = { accessKeyId: process.env.AWS_ACCESS_KEY_ID, secretAccessKey: "wrong" };
  await assert.rejects(client({ credentials }).listQueues({}), mismatch);
  const late = client({ systemClockOffset: -60 * 60 * 1000 });
  await assert.rejects(late.listQueues({}), { ...mismatch, message: /Signature expired/ });
  await late.listQueues({}); // the SDK has corrected its clock

  const changing = client();
  const change = (next) => (args) => {
    args.request.body = new TextDecoder().decode(args.request.body).replace("pay1", "pay9");
    return next(args);
  };
  changing.middlewareStack.add(change, { step: "deserialize" });
  await assert.rejects(changing.sendMessage({ QueueUrl, MessageBody: "pay1" }), mismatch);
  await sqs.deleteQueue({ QueueUrl });
  console.log(`the SDK for JavaScript passes at ${endpoint}`);
}
