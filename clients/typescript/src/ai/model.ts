import {
  APICallError,
  gateway,
  simulateStreamingMiddleware,
  wrapLanguageModel,
  type LanguageModel,
  type UIMessageChunk,
} from "ai";
import { Reject, RetryLater } from "../entry.js";
import type { AgentRun } from "./agent-run.js";
import {
  collect,
  decodeReply,
  encodeReply,
  type Model,
  type Part,
  type Reply,
  type Request,
} from "./reply.js";
import { abridged, fitsChunk } from "./values.js";

/** As in the SDK, a page does not get the text of an error, which may have secrets. */
const errorText = "An error occurred.";
const retrySecondsMax = 3600;
const deltaPieces = /.{1,8000}/gsu;

/** Makes each request a numbered step. Its prompt is not compared, so a deploy may change that. */
export function durableModel(given: LanguageModel, run: AgentRun): Model {
  const provider = globalThis.AI_SDK_DEFAULT_PROVIDER ?? gateway;
  const steps = run.job.options({
    metered: true,
    ...run.options.model,
    numbered: true,
    encode: encodeReply,
    decode: decodeReply,
  });
  return wrapLanguageModel({
    model: typeof given === "string" ? provider.languageModel(given) : given,
    middleware: [
      {
        wrapGenerate: ({ model, params }) =>
          run.guard(() =>
            steps.step(run.nameOf("model"), () => ask(model, params, run).catch(classify)),
          ),
      },
      ...(run.options.stream === false ? [simulateStreamingMiddleware()] : []),
    ],
  });
}

async function ask(model: Model, request: Request, run: AgentRun): Promise<Reply> {
  const abortSignal = run.signalWith(request.abortSignal);
  // Nothing is written before this, so a refused connection gets its estimate back.
  const { stream } = await model.doStream({ ...request, abortSignal });
  await run.write({ type: "start-step" });
  for (const chunk of failedCallsOf(request)) await run.write(chunk);
  const reply = await collect(stream, async (part) => {
    for (const chunk of chunksOf(part)) await run.write(chunk);
  });
  await run.write({ type: "finish-step" });

  const inputTokens = reply.usage.inputTokens.total ?? 0;
  const outputTokens = reply.usage.outputTokens.total ?? 0;
  // If the provider reports no usage, the job keeps its estimate.
  if (run.options.cost || inputTokens + outputTokens > 0) {
    const cost = run.options.cost?.({ modelId: model.modelId, inputTokens, outputTokens });
    await run.job.reportCost(Math.ceil(cost ?? inputTokens + outputTokens));
  }
  return reply;
}

/** The step's retries take the place of the SDK's, so they follow the provider's advice too. */
function classify(error: unknown): never {
  const cause = [error, (error as Error | undefined)?.cause].find(APICallError.isInstance);
  if (!cause) throw error;
  // The SDK also calls a connection that breaks after the status 200 not retryable.
  if (!cause.isRetryable && (cause.statusCode ?? 0) >= 400)
    throw new Reject(cause.message, { cause });
  const seconds = Math.min(Number(cause.responseHeaders?.["retry-after"]), retrySecondsMax);
  throw seconds > 0 ? new RetryLater(seconds * 1000, cause.message, { cause }) : error;
}

/** A call that was invalid, was denied or has failed has no step whose chunks would stay. */
function* failedCallsOf({ prompt }: Request): Generator<UIMessageChunk> {
  const last = prompt.at(-1);
  for (const part of last?.role === "tool" ? last.content : []) {
    if (part.type !== "tool-result") continue;
    const { toolCallId, output } = part;
    if (output.type === "execution-denied") yield { type: "tool-output-denied", toolCallId };
    if (output.type.startsWith("error")) yield { type: "tool-output-error", toolCallId, errorText };
  }
}

function chunksOf(part: Part): UIMessageChunk[] {
  switch (part.type) {
    case "text-start":
    case "text-end":
    case "reasoning-start":
    case "reasoning-end":
      return [fitsChunk(part) ? part : { type: part.type, id: part.id }];
    case "text-delta":
    case "reasoning-delta":
      return (part.delta.match(deltaPieces) ?? [""]).map((delta) => ({ ...part, delta }));
    case "tool-call":
      return [{ ...part, type: "tool-input-available", input: abridged(parseInput(part.input)) }];
    case "tool-result": {
      const call = { toolCallId: part.toolCallId, providerExecuted: true };
      if (part.isError) return [{ ...call, type: "tool-output-error", errorText }];
      return [{ ...call, type: "tool-output-available", output: abridged(part.result) }];
    }
    case "source":
      if (part.sourceType !== "url") return [];
      return [{ type: "source-url", sourceId: part.id, url: part.url, title: part.title }];
    default:
      return [];
  }
}

function parseInput(text: string): unknown {
  try {
    return JSON.parse(text || "{}");
  } catch {
    return text;
  }
}
