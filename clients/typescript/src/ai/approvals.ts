import type { ToolApprovalStatus, ToolLoopAgentSettings, ToolSet } from "ai";
import { yesOrNoSchemas } from "../common/adapter.js";
import type { AgentRun } from "./agent-run.js";
import { toSaved } from "./values.js";

type Policy = NonNullable<ToolLoopAgentSettings<never, ToolSet>["toolApproval"]>;
type ByTool = Extract<Policy, Record<string, unknown>>;

/** The subject of an approval's question. */
export interface Proposal {
  tool: string;
  toolCallId: string;
  input: unknown;
  /** Why the agent's policy asks. */
  reason?: string;
  /** The call of the `workflow` tool whose agent asks. A page does not show that agent. */
  within?: string;
}

type Answer = boolean | { approved: boolean; reason?: string | null };

const schema = {
  "~standard": {
    validate(value: unknown) {
      const { approved = value, reason } = Object(value);
      return typeof approved === "boolean" && typeof (reason ?? "") === "string"
        ? { value: value as Answer }
        : { issues: [{ message: "expected true or false, or { approved, reason }" }] };
    },
  },
};
yesOrNoSchemas.add(schema);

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
  // A question keeps its reason, because a new wording would count as another subject.
  const asked = run.host.subjectOf(name) ?? (run.isPlain ? status : undefined);
  const subject = toSaved({ ...proposal, reason: Object(asked).reason, within: run.outerCall });
  const answer = await run.guard(() => run.job.ask<Answer>(name, subject, { timeout, schema }));
  if (answer === undefined) return { type: "denied", reason: "Nobody has approved it in time." };
  if (typeof answer === "boolean") return answer ? "approved" : "denied";
  return { type: answer.approved ? "approved" : "denied", reason: answer.reason ?? undefined };
}
