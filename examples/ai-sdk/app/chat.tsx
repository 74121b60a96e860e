"use client";
import { useChat, type UIMessage } from "@ai-sdk/react";
import { lastAssistantMessageIsCompleteWithToolCalls } from "ai";
import { useState, type ReactNode } from "react";

type Budget = { until?: string } | null;

export function Chat({ id, saved }: { id: string; saved: UIMessage[] }): ReactNode {
  const [budget, setBudget] = useState<Budget>(null);
  const { messages, sendMessage, addToolOutput, status, error } = useChat({
    id,
    messages: saved,
    resume: saved.length > 0,
    onData: ({ type, data }) => type === "data-budget" && setBudget(data as Budget),
    onToolCall({ toolCall: { toolName, toolCallId } }) {
      if (toolName !== "timeZone") return;
      const output = Intl.DateTimeFormat().resolvedOptions().timeZone;
      void addToolOutput({ tool: toolName, toolCallId, output });
    },
    sendAutomaticallyWhen: lastAssistantMessageIsCompleteWithToolCalls,
  });
  const isBusy = status === "submitted" || status === "streaming";
  const until = budget?.until ? ` until ${new Date(budget.until).toLocaleTimeString()}` : "";
  return (
    <main>
      <h1>Support agent</h1>
      {messages.map((message) => (
        <article key={message.id} id={message.id} className={message.role}>
          {message.parts.map((part, index) => (
            <Part key={index} part={part} chat={id} />
          ))}
        </article>
      ))}
      <form action={(form) => void sendMessage({ text: String(form.get("question")) })}>
        <input
          name="question"
          aria-label="Question"
          defaultValue="My lamp has arrived broken."
          required
        />
        <button disabled={isBusy}>Ask</button>
      </form>
      <p role="status">{error?.message ?? (budget ? `waiting for the budget${until}` : status)}</p>
    </main>
  );
}

function Part({ part, chat }: { part: UIMessage["parts"][0]; chat: string }): ReactNode {
  if (part.type === "text") return <p>{part.text}</p>;
  if (!("toolCallId" in part)) return null;
  // The job waits for this answer, and then continues in the same stream.
  const decide = (isApproved: boolean) =>
    fetch(`/api/chat/${encodeURIComponent(chat)}/approval`, {
      method: "POST",
      body: JSON.stringify({ question: part.approval?.descriptor, isApproved }),
    });
  return (
    <div className="call">
      <code>
        {part.type.replace("tool-", "")}({JSON.stringify(part.input)}) →{" "}
        {String(part.output ?? part.state)}
      </code>
      {part.state === "approval-requested" && (
        <>
          <button onClick={() => decide(true)}>Approve</button>
          <button onClick={() => decide(false)}>Deny</button>
        </>
      )}
    </div>
  );
}
