import { createUIMessageStreamResponse } from "ai";
import { chatStream } from "mortarmq/ai";
import { chats } from "@/chats";
import { answer } from "@/tasks";

/** `useChat` asks here after a reload. */
export async function GET(
  _: Request,
  { params }: RouteContext<"/api/chat/[id]/stream">,
): Promise<Response> {
  const chat = chats.get((await params).id);
  if (!chat) return new Response(null, { status: 204 });
  const options = { originalMessages: chat.messages, resume: true };
  return createUIMessageStreamResponse({ stream: chatStream(answer.job(chat.job), options) });
}
