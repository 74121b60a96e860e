import { createUIMessageStreamResponse } from "ai";
import { chatStream } from "mortarmq/ai";
import { chats } from "@/chats";
import { answer } from "@/tasks";

export async function POST(request: Request): Promise<Response> {
  const { id, messages } = await request.json();
  // A real application takes the tenant from its session.
  const job = await answer.publish({ messages }, { key: "acme" });
  chats.set(id, { messages, job: job.id });
  const stream = chatStream(job, { originalMessages: messages });
  return createUIMessageStreamResponse({ stream });
}
