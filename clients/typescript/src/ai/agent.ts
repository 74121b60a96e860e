import { ToolLoopAgent, type OutputInterface, type ToolLoopAgentSettings, type ToolSet } from "ai";
import type { Job } from "../index.js";
import { AgentRun, type DurableOptions } from "./agent-run.js";
import { withQuestions } from "./approvals.js";
import { durableModel } from "./model.js";
import { durableTools } from "./tools.js";

export type { DurableOptions };

/** It has no `stream`, because `generate` writes the tokens to the job's stream. */
export type DurableAgent<Agent extends { generate: unknown }> = Pick<Agent, "generate">;

type Settings = ToolLoopAgentSettings<never, ToolSet>;

/**
 * Returns the agent with each model request and tool call as a step of a job. Its tokens go to the
 * job's stream, its usage is reported as the job's cost, and its approvals are asked with `job.ask`.
 *
 * @param agent - A ToolLoopAgent of `ai` 7.1.1 or later. It is not changed.
 * @param job - The job of a task with an edition.
 * @param options - The options of the steps, and the timeout of approvals.
 */
export function durable<
  CallOptions,
  Tools extends ToolSet,
  Context extends Record<string, unknown>,
  Output extends OutputInterface,
>(
  agent: ToolLoopAgent<CallOptions, Tools, Context, Output>,
  job: Job<unknown, never>,
  options: DurableOptions<keyof Tools & string> = {},
): DurableAgent<ToolLoopAgent<CallOptions, Tools, Context, Output>> {
  // The wrappers keep the types of all tools and outputs, which the compiler cannot follow.
  const settings = agent?.settings as unknown as Settings | undefined;
  if (!settings) throw new TypeError("durable takes a ToolLoopAgent of ai 7.1.1 or later");
  checkNames("option", options, ["name", "model", "tools", "approvalTimeout", "cost", "stream"]);
  if (!settings.prepareCall)
    checkNames("tool", options.tools ?? {}, Object.keys(agent.tools ?? {}));
  return {
    generate(call) {
      const run = new AgentRun(job, { name: agent.id, ...options });
      const wrapped = new ToolLoopAgent<never, ToolSet>(
        withSteps(settings, run),
      ) as unknown as typeof agent;
      return Promise.race([run.interruption, wrapped.generate(call)]);
    },
  };
}

/** Wraps the model and the tools last, because the agent's own hooks may replace them. */
function withSteps(settings: Settings, run: AgentRun): Settings {
  return {
    ...settings,
    async prepareCall(given) {
      const call = (await settings.prepareCall?.(given)) ?? given;
      const { prepareStep, tools = {}, toolApproval } = call as Omit<Settings, "toolsContext">;
      const wrappers: Partial<Settings> = {
        tools: durableTools(tools, run),
        toolApproval: withQuestions(toolApproval, tools, run),
        async prepareStep(step) {
          const prepared = await prepareStep?.(step);
          return { ...prepared, model: durableModel(prepared?.model ?? step.model, run) };
        },
      };
      return { ...call, ...wrappers };
    },
  };
}

/** A misspelled name must not silently cost a tool its `atMostOnce`. */
function checkNames(what: string, given: object, known: string[]): void {
  const unknown = Object.keys(given).find((name) => !known.includes(name));
  if (unknown)
    throw new TypeError(`durable knows no ${what} "${unknown}", but only ${known.join(", ")}`);
}
