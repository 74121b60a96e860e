// Agents with the features that the SDK documents, and what the provider tells each of them.
import {
  defaultSettingsMiddleware,
  dynamicTool,
  extractJsonMiddleware,
  extractReasoningMiddleware,
  hasToolCall,
  isStepCount,
  Output,
  tool,
  ToolLoopAgent,
  wrapLanguageModel,
  type LanguageModelMiddleware,
} from "ai";
import type { DurableAgent, DurableOptions } from "mortarmq/ai";
import { z } from "zod";
import type { Model, Turn } from "./provider.js";

/** Makes an agent durable, except in the plain run. */
export type Wrap = (agent: ToolLoopAgent, options?: DurableOptions) => DurableAgent<ToolLoopAgent>;

export interface Case {
  turns: Turn[];
  /** Is called in each run, like the code of a handler. */
  settings?(model: Model, wrap: Wrap): object;
  call?: object;
  options?: DurableOptions;
  /** The adapter cannot make this agent equal, and says so. */
  warning?: RegExp;
  /** What a chat's page answers to each approval. */
  verdict?: { approved: boolean; reason?: string };
  /** What it answers to each call of these tools. */
  pageTools?: Record<string, { output: unknown } | { state: "output-error"; errorText: string }>;
}

const inputSchema = z.object({ item: z.string().default("lamp") });
export const toolOf = (execute: () => unknown) => tool({ inputSchema, execute });
export const output = Output.object({ schema: z.object({ price: z.number() }) });
export const done = { text: "Done." };
export const look = { calls: { look: {} } };
const tools = { look: toolOf(() => ({ price: 5 })), stock: toolOf(() => "in stock") };
const price = { text: '{"price":5}' };

const withSettings = (settings: object, ...turns: Turn[]): Case => ({
  turns,
  settings: () => settings,
});
const withTool = (execute: () => unknown, more = {}): Case =>
  withSettings({ tools: { look: { ...toolOf(execute), ...more } } }, look, done);
const withMiddleware = (middleware: LanguageModelMiddleware, text: string, more = {}): Case => ({
  turns: [{ text }],
  settings: (model) => ({ model: wrapLanguageModel({ model, middleware }), ...more }),
});
const asText = <T>(format: (value: T) => string) => ({
  toModelOutput: (result: { output: T }) => ({ type: "text", value: format(result.output) }),
});

class OutOfStock extends Error {}

const subagent: Case = {
  turns: [{ calls: { research: {} } }, look, { text: "It costs 5." }, done],
  settings(model, wrap) {
    const inner = new ToolLoopAgent<never, {}>({ model, tools });
    const research = toolOf(async () => {
      const { text, totalUsage } = await wrap(inner).generate({ prompt: "research" });
      return [text, totalUsage.totalTokens];
    });
    return { tools: { research } };
  },
};

const cart: Case = {
  turns: [look, { status: 429 }, look, done],
  settings: () => ({
    tools: {
      look: tool({
        inputSchema,
        contextSchema: z.custom<{ cart: string[] }>(),
        execute: ({ item }, { context }) => context.cart.push(item),
      }),
    },
    toolsContext: { look: { cart: [] } },
  }),
};

export const cases: Record<string, Case> = {
  "instructions and settings": withSettings({ instructions: "Be brief.", temperature: 0 }, done),
  "an image in the messages": {
    turns: [done],
    call: {
      prompt: [
        {
          role: "user",
          content: [{ type: "file", mediaType: "image/png", data: Uint8Array.of(1, 2) }],
        },
      ],
    },
  },
  "call options": {
    ...withSettings(
      {
        callOptionsSchema: z.string(),
        prepareCall: (call: { options: string }) => ({ ...call, instructions: call.options }),
      },
      done,
    ),
    call: { options: "Be kind." },
  },
  "parallel tools": withSettings({ tools }, { calls: { look: {}, stock: {} } }, look, done),
  "a dynamic tool": withSettings(
    { tools: { look: dynamicTool({ inputSchema, execute: () => 1 }) } },
    look,
    done,
  ),
  "a tool without execute": withSettings({ tools: { look: { inputSchema } } }, look),
  "invalid calls": withSettings({ tools }, { calls: { look: { item: 1 }, other: {} } }, done),
  "a limit of steps": withSettings({ tools, stopWhen: isStepCount(2) }, look),
  "a final tool": withSettings(
    { tools, toolChoice: "required", stopWhen: hasToolCall("look") },
    look,
  ),
  "an ignored toolChoice": withSettings({ tools, toolChoice: "required" }, done),
  prepareStep: withSettings(
    {
      tools,
      prepareStep: (step: { stepNumber: number }) => ({
        activeTools: [step.stepNumber ? "stock" : "look"],
      }),
    },
    look,
    done,
  ),
  "a policy that denies": withSettings(
    { tools, toolApproval: { look: { type: "denied", reason: "closed" } } },
    look,
    done,
  ),
  "preliminary results": withTool(async function* () {
    yield "soon";
    yield "now";
  }),
  "no result": withTool(() => {}),
  "a Buffer": withTool(
    () => Buffer.from("png"),
    asText((bytes: Buffer) => bytes.toString("base64")),
  ),
  "a hidden card number": withTool(
    () => "card 4111111111111111",
    asText((text: string) => text.replace(/\d{12}/, "")),
  ),
  "dates and bytes": withTool(() => ({ at: [new Date(0)], bytes: Uint8Array.of(1), mean: NaN })),
  "a result like the adapter's wrapper": withTool(() => ({
    "mortarmq:types": [["URL", "value"]],
    value: 1,
  })),
  "a Map": { ...withTool(() => new Map([[1, 2]])), warning: /its Map is saved as JSON/ },
  "a tool's error": withTool(() =>
    Promise.reject(Object.assign(new RangeError("no"), { code: 7 })),
  ),
  "a thrown string": withTool(() => Promise.reject("no")),
  "an error of the application": {
    ...withTool(() => Promise.reject(new OutOfStock("no"))),
    warning: /OutOfStock.*without its class/,
  },
  "an object": withSettings({ tools, output }, look, price),
  "a choice": withSettings(
    { output: Output.choice({ options: ["a", "b"] }) },
    { text: '{"result":"b"}' },
  ),
  "an answer that fails validation": withSettings({ output }, { text: '{"price":"low"}' }),
  "a middleware that hides card numbers": withMiddleware(
    {
      wrapGenerate: async ({ doGenerate }) => ({
        ...(await doGenerate()),
        content: [{ type: "text", text: "Card ****" }],
      }),
    },
    "Card 4111",
  ),
  "a middleware that throws": withMiddleware(
    { transformParams: () => Promise.reject(new TypeError("blocked")) },
    "",
  ),
  reasoning: withMiddleware(
    extractReasoningMiddleware({ tagName: "think" }),
    "<think>Hm.</think>Yes.",
  ),
  "JSON in a fence": withMiddleware(extractJsonMiddleware(), '```json\n{"price":5}\n```', {
    output,
  }),
  "default settings": withMiddleware(
    defaultSettingsMiddleware({ settings: { maxOutputTokens: 9 } }),
    "Hi.",
  ),
  "an aborted call": { turns: [done], call: { abortSignal: AbortSignal.abort() } },
  "a repair by a model": {
    turns: [{ calls: { look: { item: 1 } } }, { text: "{}" }],
    settings: (model) => ({
      tools,
      async repairToolCall({ toolCall }: { toolCall: object }) {
        const { text } = await new ToolLoopAgent({ model }).generate({ prompt: "repair" });
        return { ...toolCall, input: text };
      },
    }),
    warning: /repairToolCall/,
  },
  "an agent in a tool": subagent,
  "an agent in a workflow tool": {
    ...subagent,
    options: { tools: { research: { workflow: true } } },
  },
  "a cart in the context": { ...cart, warning: /context of the tool look/ },
  "a cart in a workflow tool": { ...cart, options: { tools: { look: { workflow: true } } } },
  "one 429": { turns: [{ status: 429 }, done] },
  "lasting 503s": { turns: [{ status: 503 }] },
  "a 503 without retries": withSettings({ maxRetries: 0 }, { status: 503 }),
  "a 400": withSettings({ tools }, look, { status: 400 }),
  "a cut response": { turns: [{ text: "Half a", isCut: true }] },
};
