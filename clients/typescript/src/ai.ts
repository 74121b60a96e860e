// Runs agents of the Vercel AI SDK as workflows.
export { durable, type DurableAgent, type DurableOptions } from "./ai/agent.js";
export { chatStream, type ChatStreamOptions } from "./ai/chat-stream.js";
