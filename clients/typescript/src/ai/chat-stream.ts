import { clearInterval, setInterval } from "node:timers";
import { isDeepStrictEqual } from "node:util";
import type { UIMessageChunk } from "ai";
import { applyEvent } from "../entry.js";
import type { Question, StreamChunk, StreamEvent, TaskHandle } from "../index.js";
import type { Proposal } from "./approvals.js";
import { fromSaved } from "./values.js";

const idleMillis = 5000;

/**
 * Returns a job's stream, from its start, as one message for `useChat`. Pass it to the SDK's
 * `createUIMessageStreamResponse`, both for a new job and after a reload. The message's id is the
 * job's. An approval's `descriptor` is the id of its question, which `handle.answer` takes. Its `id`
 * is the question's name, which `handle.signal` takes.
 *
 * While nothing else arrives, it has a transient part `data-budget` every five seconds, with the
 * `budget` of the job's info, or null.
 *
 * @param handle - The job whose handler runs a durable agent. It goes on if the reader leaves.
 */
export function chatStream(
  handle: Pick<TaskHandle, "id" | "stream" | "info"> & Partial<Pick<TaskHandle, "questions">>,
): ReadableStream<UIMessageChunk> {
  const events = handle.stream();
  const message = new Message();
  let poll: NodeJS.Timeout | undefined;
  let isOverBudget = false;
  return new ReadableStream({
    start: (reader) => reader.enqueue({ type: "start", messageId: handle.id }),
    async pull(reader) {
      let chunks: UIMessageChunk[] = [];
      const tell = (budget: object | undefined) => {
        isOverBudget = budget !== undefined;
        reader.enqueue({ type: "data-budget", data: budget ?? null, transient: true });
      };
      const tellBudget = async () => {
        const { budget } = await handle.info();
        if (chunks.length === 0) tell(budget);
      };
      // The stream itself reports an outage that lasts.
      poll = setInterval(() => void tellBudget().catch(() => {}), idleMillis).unref();
      try {
        while (chunks.length === 0) {
          const { value } = await events.next();
          if (!value) return reader.close();
          if (handle.questions && message.needsIds(value)) {
            // An older broker has no ids, and its approvals are still answered by name.
            message.listed = await handle.questions().catch(() => []);
          }
          chunks = message.apply(value);
        }
        if (isOverBudget) tell(undefined);
        for (const chunk of chunks) reader.enqueue(fromSaved(chunk));
      } finally {
        clearInterval(poll);
      }
    },
    async cancel() {
      clearInterval(poll);
      await events.return();
    },
  });
}

interface Call {
  chunk: Extract<UIMessageChunk, { type: "tool-input-available" }>;
  /** The name of its approval, if the page has shown one. */
  question?: string;
  questionId?: string;
  isAsking?: boolean;
  hasEnded?: boolean;
}

/**
 * Keeps a page's message equal to the valid chunks of a stream. The page can take back only its
 * whole current step, so after a reset it gets the rest of that step again.
 */
class Message {
  /** The open questions with their ids, which the status lacks. */
  listed: Question[] = [];
  readonly #valid: StreamChunk<UIMessageChunk>[] = [];
  /** What the page has. After a reset of everything it is ahead, until the broker has caught up. */
  readonly #shown: UIMessageChunk[] = [];
  /** By id: the tool calls on the page. */
  readonly #calls = new Map<string, Call>();
  #questions: Record<string, Partial<Proposal> | null> = {};
  readonly #out: UIMessageChunk[] = [];

  /** After a reset, the same question may have been asked again under a new id. */
  needsIds(event: StreamEvent): boolean {
    if (event.type === "reset") return Object.keys(this.#questions).length > 0;
    const isQuestions = event.type === "status" && event.key === "questions";
    return isQuestions && Object.keys(Object(event.value)).length > 0;
  }

  apply(event: StreamEvent): UIMessageChunk[] {
    switch (event.type) {
      case "chunk":
        // The handler may write chunks of its own, such as data parts.
        if (typeof Object(event.value).type !== "string") break;
        this.#valid.push(event as StreamChunk<UIMessageChunk>);
        this.#showFrom(this.#valid.length - 1);
        break;
      case "reset": {
        const first = this.#valid.findIndex(({ span }) => span === event.span);
        applyEvent(this.#valid, event);
        if (first < 0) break;
        this.#rewind(first);
        this.#showFrom(first);
        break;
      }
      case "status":
        if (event.key === "questions") this.#questions = Object(event.value);
        break;
      case "gap":
        return [{ type: "error", errorText: "A part of this answer is no longer stored." }];
      case "end":
        this.#questions = {};
        this.#showQuestions();
        this.#rewind(this.#valid.length);
        this.#out.push(endOf(event.state));
    }
    this.#showQuestions();
    return this.#out.splice(0);
  }

  #showFrom(first: number): void {
    for (let index = first; index < this.#valid.length; index++) {
      const { value } = this.#valid[index]!;
      if (isDeepStrictEqual(value, this.#shown[index])) continue;
      this.#rewind(index);
      this.#shown[index] = value;
      this.#send(value);
    }
  }

  /** Takes back what the page has from a position on. It keeps the start of its step. */
  #rewind(position: number): void {
    if (position >= this.#shown.length) return;
    const start = this.#shown.findLastIndex(({ type }) => type === "start-step");
    if (position < start) {
      this.#shown.length = position;
      this.#out.push({ type: "error", errorText: "This answer has changed. Reload the page." });
      return;
    }
    for (const chunk of this.#shown.splice(Math.max(position, start + 1))) {
      if (chunk.type === "tool-input-available") this.#calls.delete(chunk.toolCallId);
    }
    this.#out.push({ type: "reset-step" });
    for (const chunk of this.#shown.slice(start + 1)) this.#send(chunk);
  }

  #send(chunk: UIMessageChunk): void {
    if (chunk.type === "tool-input-available") {
      this.#calls.set(chunk.toolCallId, { chunk });
    } else if ("toolCallId" in chunk && chunk.type.startsWith("tool-output")) {
      const call = this.#calls.get(chunk.toolCallId);
      // It belongs to an earlier message of the conversation.
      if (!call) return;
      call.hasEnded = true;
      // The SDK accepts a denied call in a later request only with the response to its approval.
      if (chunk.type === "tool-output-denied") {
        const { toolCallId } = chunk;
        this.#out.push({ type: "tool-approval-request", approvalId: toolCallId, toolCallId });
        this.#out.push({ type: "tool-approval-response", approvalId: toolCallId, approved: false });
      } else if (call.question) {
        this.#out.push({
          type: "tool-approval-response",
          approvalId: call.question,
          approved: true,
        });
      }
    }
    this.#out.push(chunk);
  }

  /** They come from the status, so that no button appears before its answer would count. */
  #showQuestions(): void {
    const open = Object.entries(this.#questions).filter(([, subject]) => !subject?.within);
    for (const [toolCallId, call] of this.#calls) {
      if (call.hasEnded) continue;
      const [name, proposal] = open.find(([, subject]) => subject?.toolCallId === toolCallId) ?? [];
      // The list may be newer than the status, and an id must stand for the subject on the page.
      const id = this.listed.find(
        (each) => each.name === name && isDeepStrictEqual(each.subject, proposal),
      )?.id;
      if (name === (call.isAsking ? call.question : undefined) && id === call.questionId) continue;
      call.questionId = id;
      call.isAsking = Boolean(name);
      call.question = name ?? call.question;
      // A person approves what will run, which has the defaults of the tool's schema.
      if (proposal) call.chunk = { ...call.chunk, input: proposal.input };
      this.#out.push(call.chunk);
      if (!name) continue;
      this.#out.push({
        type: "tool-approval-request",
        approvalId: name,
        toolCallId,
        approvalDescriptor: id,
        reason: proposal?.reason,
      });
    }
  }
}

function endOf(state: (StreamEvent & { type: "end" })["state"]): UIMessageChunk {
  if (state === "done") return { type: "finish" };
  return state === "cancelled"
    ? { type: "abort" }
    : { type: "error", errorText: `The job is ${state}.` };
}
