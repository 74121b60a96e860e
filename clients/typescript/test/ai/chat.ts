// A chat page without a browser, in front of the plain SDK or of the code that the guide prints.
import { readFileSync, realpathSync } from "node:fs";
import type { TestContext } from "node:test";
import * as sdk from "ai";
import { transformSync } from "esbuild";
import * as mortarmq from "mortarmq";
import * as adapter from "mortarmq/ai";
import { broker, newQueue } from "../helpers.js";
import type { Case, Wrap } from "./agents.js";
import type { Model } from "./provider.js";

type Message = sdk.UIMessage;
type Approval = NonNullable<sdk.ToolUIPart["approval"]>;

export interface Site {
  fetch(request: Request): Promise<Response>;
  /** Answers an approval that a job waits for. */
  answer?(question: string, verdict: unknown): Promise<unknown>;
}

/** It is `useChat` without React. It answers tools and approvals as its case says. */
export class Page extends sdk.AbstractChat<Message> {
  readonly errors: Error[] = [];
  /** The tools for which `onToolCall` was called. */
  readonly calledTools: string[] = [];
  readonly #each: Case;

  constructor(site: Site, each: Case, messages: Message[] = []) {
    const answered = new Set<unknown>();
    const state: sdk.ChatState<Message> = {
      status: "ready",
      error: undefined,
      messages,
      pushMessage: (message) => void state.messages.push(structuredClone(message)),
      popMessage: () => void state.messages.pop(),
      snapshot: structuredClone,
      replaceMessage(index, message) {
        state.messages[index] = structuredClone(message);
        for (const { descriptor } of openApprovals(message)) {
          if (!descriptor || answered.has(descriptor)) continue;
          answered.add(descriptor);
          void site.answer!(String(descriptor), each.verdict);
        }
      },
    };
    super({
      id: "chat",
      state,
      transport: new sdk.DefaultChatTransport({
        api: "http://127.0.0.1/api/chat",
        fetch: (url, init) => site.fetch(new Request(url, init)),
      }),
      onToolCall: ({ toolCall }) => void this.calledTools.push(toolCall.toolName),
      onError: (error) => void this.errors.push(error),
    });
    this.#each = each;
  }

  /** Sends a question, and then each answer of the page, until the agent needs no more. */
  async ask(text: string): Promise<void> {
    await this.sendMessage({ text });
    while (!this.error && (await this.#answerCalls())) await this.sendMessage();
  }

  async #answerCalls(): Promise<boolean> {
    const { verdict, pageTools = {} } = this.#each;
    const approvals = verdict ? openApprovals(this.lastMessage!) : [];
    for (const { id } of approvals) await this.addToolApprovalResponse({ id, ...verdict! });
    const calls = this.lastMessage!.parts.filter(sdk.isToolUIPart).filter(
      (part) => part.state === "input-available" && sdk.getToolName(part) in pageTools,
    );
    for (const call of calls) {
      const tool = sdk.getToolName(call);
      await this.addToolOutput({ tool, toolCallId: call.toolCallId, ...pageTools[tool]! });
    }
    return approvals.length + calls.length > 0;
  }
}

const openApprovals = ({ parts }: Message): Approval[] =>
  parts
    .filter(sdk.isToolUIPart)
    .flatMap((part) => (part.state === "approval-requested" ? [part.approval] : []));

const agentOf = (each: Case, model: Model, wrap: Wrap) =>
  new sdk.ToolLoopAgent({ model, onError() {}, ...each.settings?.(model, wrap) });

/** Like the adapter, it sends sources and masks errors. */
export const plainSite = (each: Case, model: Model): Site => ({
  async fetch(request) {
    const { messages } = (await request.json()) as { messages: Message[] };
    const agent = agentOf(each, model, (inner) => inner);
    const { tools } = agent;
    const prompt = await sdk.convertToModelMessages(messages, {
      tools,
      ignoreIncompleteToolCalls: true,
    });
    const { stream } = await agent.stream({ ...each.call, prompt });
    return sdk.createUIMessageStreamResponse({
      stream: sdk.toUIMessageStream({
        stream,
        tools,
        originalMessages: messages,
        generateMessageId: sdk.generateId,
        sendSources: true,
        onError: () => "An error occurred.",
      }),
    });
  },
});

const guide = readFileSync(
  `${realpathSync(new URL("../../../conformance", import.meta.url))}/../../docs/guide/ai-sdk.md`,
  "utf8",
);

/** Runs the guide's block for a file of the example, and returns its exports. */
function load<Exports>(file: string, modules: Record<string, object>): Exports {
  const [, block] = guide.split(`<!-- run by: examples/ai-sdk/${file} -->`)[1]!.split(/```\w*/);
  const { code } = transformSync(block!, { loader: "ts", format: "cjs" });
  const module = { exports: {} };
  new Function("module", "require", code)(module, (name: string) => modules[name]);
  return module.exports as Exports;
}

/**
 * Runs the guide's task and routes on a real broker. The case replaces the example's agent and the
 * options of its tools. The queue has no budget, and a job has one attempt, like a plain request.
 */
export function guideSite(
  t: TestContext,
  each: Case,
  model: Model,
  warnings: string[],
  changes: adapter.DurableOptions = {},
): Site & { savedMessages(): Message[] } {
  const queue = newQueue().name;
  function App(options: mortarmq.AppOptions) {
    // The worker also logs failed steps, and an event loop that a busy machine has held up.
    const logger = {
      warn: (text: string) => text.startsWith("mortarmq: task ") && warnings.push(text),
    };
    const app = new mortarmq.App({ ...options, url: broker.url, logger });
    return {
      queue: () => app.queue(queue, {}),
      work: () => app.work(undefined, { signals: false }),
      task: (name: string, given: object, handler: () => Promise<unknown>) =>
        app.task(name, { ...given, queue, attempts: 1 }, handler),
    };
  }
  function durable(_: unknown, job: mortarmq.Job, options: adapter.DurableOptions) {
    const agent = agentOf(each, model, (inner, own) => adapter.durable(inner, job, own));
    const all = { ...options, tools: {}, ...each.options, ...changes };
    return {
      generate: ({ messages }: { messages: sdk.ModelMessage[] }) =>
        adapter.durable(agent, job, all).generate({ ...each.call, prompt: messages }),
    };
  }
  const tasks = load<{ app: ReturnType<typeof App>; answer: mortarmq.Task<unknown, unknown> }>(
    "tasks.ts",
    {
      ai: sdk,
      mortarmq: { App },
      "mortarmq/ai": { durable },
      "./agent": { support: agentOf(each, model, (inner) => inner) },
    },
  );
  const worker = tasks.app.work();
  t.after(() => worker.close({ grace: 0 }));

  const chats = new Map<string, { job: string; messages: Message[] }>();
  const modules = { ai: sdk, "mortarmq/ai": adapter, "@/chats": { chats }, "@/tasks": tasks };
  type Route = (request: Request, context: object) => Promise<Response>;
  const routes = { POST: "app/api/chat/route.ts", GET: "app/api/chat/[id]/stream/route.ts" };
  return {
    savedMessages: () => chats.get("chat")!.messages,
    answer: (question, verdict) =>
      tasks.answer.job(chats.get("chat")!.job).answer(question, verdict),
    fetch(request) {
      const method = request.method as keyof typeof routes;
      const route = load<Record<typeof method, Route>>(routes[method], modules)[method];
      return route(request, { params: { id: "chat" } });
    },
  };
}
