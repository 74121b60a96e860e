// Stands for a table in your database. A real application also checks who owns each chat.
import type { UIMessage } from "@ai-sdk/react";

interface Chat {
  /** Up to the last question, or to the last answer of the page's tool. */
  messages: UIMessage[];
  /** The job that answers it. */
  job: string;
}

// Next.js may load a module once for each route.
const store = globalThis as { chats?: Map<string, Chat> };
store.chats ??= new Map();

export const { chats } = store;
