import type { ToolSet } from "ai";
import type { StepFailed } from "../index.js";
import type { AgentRun } from "./agent-run.js";
import { abridged, fromSaved, toSaved } from "./values.js";

type Tool = ToolSet[string];

/** Makes each call of a tool a step. A tool without `execute` ends the agent's loop, as usual. */
export function durableTools(tools: ToolSet, run: AgentRun): ToolSet {
  return Object.fromEntries(
    Object.entries(tools).map(([name, tool]) => [
      name,
      tool.execute ? asStep(name, tool, run) : tool,
    ]),
  );
}

function asStep(name: string, tool: Tool, run: AgentRun): Tool {
  const options = { attempts: 1, ...run.options.tools?.[name] };
  const execute: Tool["execute"] = async (input, call) => {
    const { toolCallId } = call;
    const callTool = async () => {
      const context = {
        ...call,
        // A step that has read the signal runs again after a shutdown, so only the tool may read it.
        get abortSignal() {
          return run.signalWith(call.abortSignal);
        },
      };
      const output = toSaved(await lastOf(tool.execute!(input, context)));
      await run.write({ type: "tool-output-available", toolCallId, output: abridged(output) });
      return output;
    };
    try {
      const step = run.nameOfCall(name, toolCallId);
      return fromSaved(await run.guard(() => run.job.options(options).step(step, callTool)));
    } catch (error) {
      const { type, message, outcomeUnknown } = error as StepFailed;
      // The model would probably call the tool again.
      if (options.atMostOnce && outcomeUnknown) return run.interrupt(error);
      throw Object.assign(new Error(message), { name: type });
    }
  };
  return { ...tool, execute } as Tool;
}

/** A tool may be a generator of preliminary results. */
async function lastOf(result: unknown): Promise<unknown> {
  if (!(Symbol.asyncIterator in Object(result))) return result;
  let last: unknown;
  for await (const value of result as AsyncIterable<unknown>) last = value;
  return last;
}
