import { ConflictError, NotFoundError } from "mortarmq";
import { chats } from "@/chats";
import { answer } from "@/tasks";

export async function POST(
  request: Request,
  { params }: RouteContext<"/api/chat/[id]/approval">,
): Promise<Response> {
  const { job, approval, isApproved } = await request.json();
  // A button of an earlier answer must not approve a call of the current one.
  if (chats.get((await params).id)?.job !== String(job)) return new Response(null, { status: 404 });
  try {
    await answer.job(job).signal(String(approval), isApproved === true);
    return new Response(null, { status: 204 });
  } catch (error) {
    if (!(error instanceof ConflictError || error instanceof NotFoundError)) throw error;
    return new Response("The question is closed.", { status: 409 });
  }
}
