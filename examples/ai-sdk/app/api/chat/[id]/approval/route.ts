import { ConflictError, InvalidError, NotFoundError } from "mortarmq";
import { chats } from "@/chats";
import { answer } from "@/tasks";

export async function POST(
  request: Request,
  { params }: RouteContext<"/api/chat/[id]/approval">,
): Promise<Response> {
  const { question, isApproved } = await request.json();
  // A chat may answer only the questions of its own job.
  const job = chats.get((await params).id)?.job;
  if (!job) return new Response(null, { status: 404 });
  try {
    await answer.job(job).answer(String(question), isApproved === true);
    return new Response(null, { status: 204 });
  } catch (error) {
    if (error instanceof InvalidError) return new Response(error.message, { status: 400 });
    if (!(error instanceof ConflictError || error instanceof NotFoundError)) throw error;
    return new Response("The question is closed.", { status: 409 });
  }
}
