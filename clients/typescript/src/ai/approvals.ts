import type { ToolApprovalStatus, ToolLoopAgentSettings, ToolSet } from "ai";
import type { AgentRun } from "./agent-run.js";
import { toSaved } from "./values.js";

type Policy = NonNullable<ToolLoopAgentSettings<never, ToolSet>["toolApproval"]>;
type ByTool = Extract<Policy, Record<string, unknown>>;

/** The subject of an approval's question. */
export interface Proposal {
  tool: string;
  toolCallId: string;
  input: unknown;
}

/** Returns a policy that asks the job's question wherever the agent's own would ask the user. */
export function withQuestions(policy: Policy | undefined, tools: ToolSet, run: AgentRun): Policy {
  if (typeof policy === "function") {
    return async (request) => {
      const { toolName: tool, toolCallId, input } = request.toolCall;
      return decide(await policy(request), { tool, toolCallId, input }, run);
    };
  }
  const byTool: ByTool = {};
  for (const [tool, { needsApproval }] of Object.entries(tools)) {
    const rule = policy?.[tool];
    byTool[tool] = async (input, call) => {
      const proposal = { tool, toolCallId: call.toolCallId, input };
      if (rule)
        return decide(typeof rule === "function" ? await rule(input, call) : rule, proposal, run);
      const isNeeded =
        typeof needsApproval === "function"
          ? await needsApproval(input, { ...call, context: call.toolContext })
          : needsApproval;
      return decide(isNeeded ? "user-approval" : undefined, proposal, run);
    };
  }
  return byTool;
}

async function decide(
  status: ToolApprovalStatus,
  proposal: Proposal,
  run: AgentRun,
): Promise<ToolApprovalStatus> {
  if ((typeof status === "object" ? status.type : status) !== "user-approval") return status;
  const name = run.nameOfCall("approve", proposal.toolCallId);
  const timeout = run.options.approvalTimeout;
  const answer = await run.guard(() => run.job.ask(name, toSaved(proposal), { timeout }));
  if (answer === undefined) return { type: "denied", reason: "Nobody has approved it in time." };
  return answer ? "approved" : "denied";
}
