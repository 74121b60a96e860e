// Warns of a tool that asks a model without `durable`. Its tokens are not charged automatically,
// because the tool may report them itself, and would then pay twice.
import { AsyncLocalStorage } from "node:async_hooks";
import { subscribe } from "node:diagnostics_channel";
import type { AdapterHost } from "../common/adapter.js";

/** Counts the model requests of the current tool call that no durable agent has made. */
const requests = new AsyncLocalStorage<{ uncharged: number }>();

// The SDK announces the end of every request here, unless its telemetry is turned off.
subscribe("tracing:ai:telemetry:asyncEnd", (message) => {
  const ofTool = requests.getStore();
  const { type, error } = message as { type?: string; error?: unknown };
  if (ofTool && type === "languageModelCall" && !error) ofTool.uncharged++;
});

export function noteDurableRequest(): void {
  const ofTool = requests.getStore();
  if (ofTool) ofTool.uncharged--;
}

export async function watchRequests<T>(
  tool: string,
  host: AdapterHost,
  call: () => Promise<T>,
): Promise<T> {
  const ofTool = { uncharged: 0 };
  const costBefore = host.reportedCost();
  try {
    return await requests.run(ofTool, call);
  } finally {
    if (ofTool.uncharged > 0 && host.reportedCost() === costBefore) {
      host.warn({
        place: `the cost of the tool ${tool}`,
        problem: "it has asked a model, and those tokens are not charged to the job",
        cure: "wrap its agent in durable, or call job.reportCost",
      });
    }
  }
}
