import {
  APICallError,
  gateway,
  RetryError,
  simulateStreamingMiddleware,
  ToolChoiceViolationError,
  wrapLanguageModel,
  type LanguageModel,
  type OutputInterface,
  type StepResult,
  type ToolSet,
} from "ai";
import { asLanguageModelUsage, prepareRetries } from "ai/internal";
import { Reject, RetryLater } from "../entry.js";
import { detailsOf, type AgentRun } from "./agent-run.js";
import { causedBy } from "./errors.js";
import { ReplyWriter, type PartSettings } from "./parts.js";
import {
  collect,
  cutReplies,
  cutReply,
  decodeReply,
  encodeReply,
  type Model,
  type Reply,
  type Request,
} from "./reply.js";
import { noteDurableRequest } from "./uncharged.js";

const retrySecondsMax = 3600;

interface Settings extends PartSettings {
  /** The agent's step before this request. */
  previous?: StepResult<ToolSet>;
  maxRetries?: number;
  output?: OutputInterface;
}

/** One request of an agent. */
interface Call extends Settings {
  model: Model;
  request: Request;
}

/** Makes each request a numbered step. Its prompt is not compared, so a deploy may change that. */
export function durableModel(given: LanguageModel, settings: Settings, run: AgentRun): Model {
  const provider = globalThis.AI_SDK_DEFAULT_PROVIDER ?? gateway;
  return wrapLanguageModel({
    model: typeof given === "string" ? provider.languageModel(given) : given,
    middleware: {
      wrapGenerate({ model, params: request }) {
        noteDurableRequest();
        const call = { ...settings, model, request };
        return run.host.isInStep
          ? ask({ ...call, maxRetries: 0 }, run)
          : askInStep({ ...call, maxRetries: run.isPlain ? call.maxRetries : 0 }, run);
      },
    },
  });
}

async function askInStep(call: Call, run: AgentRun): Promise<Reply> {
  const steps = run.job.options({
    metered: true,
    ...run.options.model,
    numbered: true,
    encode: (reply: Reply) => encodeReply(reply, run.isPlain),
    decode: decodeReply,
  });
  run.rejection = undefined;
  try {
    return await run.guard(() => steps.step(run.nameOf("model"), () => attempt(call, run)));
  } catch (failure) {
    const { error, reply } = detailsOf(failure);
    if (!reply) throw error ? causedBy(run.restore(error), failure as Error) : failure;
    // The SDK calls its callbacks, and then throws its own error.
    run.rejection = failure as Error;
    return decodeReply(reply);
  }
}

async function attempt(call: Call, run: AgentRun): Promise<Reply> {
  let reply: Reply | undefined;
  try {
    reply = await ask(call, run);
    if (run.isPlain) await checkReply(reply, call);
    return reply;
  } catch (error) {
    const cause = findAPIError(error);
    const thrown = (cause && adviceOf(cause)) ?? error;
    if (!run.isPlain) {
      run.warnOfEdition(
        "a failed model request",
        "maxRetries is ignored, and the last error is a StepFailed",
      );
    } else if (thrown instanceof Object && !(error instanceof RetryLater)) {
      const isOutage = cause || RetryError.isInstance(error) || cutReplies.has(thrown);
      run.note(thrown, error, { isCatchable: !isOutage, reply: reply && encodeReply(reply, true) });
    }
    throw thrown;
  }
}

async function ask(call: Call, run: AgentRun): Promise<Reply> {
  const { model, maxRetries } = call;
  const abortSignal = run.signalWith(call.request.abortSignal);
  const request = { ...call.request, abortSignal };
  const { retry } = prepareRetries({ maxRetries, abortSignal });
  const doStream = () => retry(() => model.doStream(request));
  // Nothing is written before the response, so a refused connection gets its estimate back.
  const whole = isStreaming(run) ? undefined : await retry(() => model.doGenerate(request));
  const { stream, response } = await (whole
    ? simulateStreamingMiddleware().wrapStream!({
        model,
        params: request,
        doStream,
        doGenerate: async () => whole,
      })
    : doStream());
  const writer = new ReplyWriter(run, call, request);
  await writer.open(call.previous);
  const collected = await collect(stream, (part) => writer.write(part));
  await run.write({ type: "finish-step" });
  await reportCost(collected, model, run);
  if (whole) return run.isPlain ? whole : collected;
  checkEnd(collected, run);
  return { ...collected, response: { ...collected.response, ...response } };
}

function isStreaming({ options, isPlain, host }: AgentRun): boolean {
  if (options.stream !== undefined) return options.stream;
  if (isPlain || host.isInStep) return false;
  host.warn({
    place: "a durable agent",
    problem: "it streams its requests, which skips the wrapGenerate of a model's middleware",
    cure: "set the option stream to true or false",
  });
  return true;
}

/** A provider's package makes up a finish reason if its stream has had none. */
function checkEnd({ finishReason: { unified, raw } }: Reply, run: AgentRun): void {
  const { requireEnd } = run.options;
  const isMissing = unified === "interrupted" || (unified === "other" && !raw);
  if (!isMissing || requireEnd === false) return;
  if (requireEnd || run.isPlain)
    throw cutReply(": if your provider never sends a finish reason, set requireEnd: false");
  run.warnOfEdition("a reply without an end", "it may have been cut off, but is saved as complete");
}

/** Throws what the SDK will throw at this reply. If it were saved, no retry could get another. */
async function checkReply(reply: Reply, { model, request, output }: Call): Promise<void> {
  const { content } = reply;
  const { provider, modelId } = model;
  const { toolChoice } = request;
  const finishReason = reply.finishReason.unified;
  const calls = content.filter((part) => part.type === "tool-call");
  if (toolChoice && toolChoice.type !== "auto" && finishReason !== "interrupted") {
    const hasCall = calls.some(
      ({ toolName }) => toolChoice.type !== "tool" || toolName === toolChoice.toolName,
    );
    const needsCall = toolChoice.type !== "none";
    if (hasCall !== needsCall)
      throw new ToolChoiceViolationError({ toolChoice, finishReason, provider, modelId, content });
  }
  const text = content.map((part) => (part.type === "text" ? part.text : "")).join("");
  const isAnswer = finishReason === "stop" || (finishReason !== "tool-calls" && text !== "");
  if (!isAnswer || calls.some(({ providerExecuted }) => !providerExecuted)) return;
  const { id = "", timestamp = new Date() } = reply.response ?? {};
  await output?.parseCompleteOutput(
    { text: reply.structuredOutputText ?? text },
    {
      response: { id, timestamp, modelId },
      usage: asLanguageModelUsage(reply.usage),
      finishReason,
    },
  );
}

async function reportCost(reply: Reply, model: Model, run: AgentRun): Promise<void> {
  const inputTokens = reply.usage.inputTokens.total ?? 0;
  const outputTokens = reply.usage.outputTokens.total ?? 0;
  // If the provider reports no usage, the job keeps its estimate.
  if (run.options.cost || inputTokens + outputTokens > 0) {
    const cost = run.options.cost?.({ modelId: model.modelId, inputTokens, outputTokens });
    await run.job.reportCost(Math.ceil(cost ?? inputTokens + outputTokens));
  }
}

function findAPIError(error: unknown): APICallError | undefined {
  const last = RetryError.isInstance(error) ? error.lastError : error;
  return [last, (last as Error | undefined)?.cause].find(APICallError.isInstance);
}

/** Like the SDK's retries, those of the step follow the provider's advice. */
function adviceOf(cause: APICallError): Error | undefined {
  // The SDK also calls a connection that breaks after the status 200 not retryable.
  if (!cause.isRetryable && (cause.statusCode ?? 0) >= 400)
    return new Reject(cause.message, { cause });
  const seconds = Math.min(Number(cause.responseHeaders?.["retry-after"]), retrySecondsMax);
  return seconds > 0 ? new RetryLater(seconds * 1000, cause.message, { cause }) : undefined;
}
