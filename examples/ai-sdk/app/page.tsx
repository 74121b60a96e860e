import { redirect } from "next/navigation";
import type { ReactNode } from "react";
import { chats } from "@/chats";
import { Chat } from "./chat";

/** The chat's id is in the address, so a reload shows the same chat. */
export default async function Page({ searchParams }: PageProps<"/">): Promise<ReactNode> {
  const { chat } = await searchParams;
  if (typeof chat !== "string") redirect(`/?chat=${crypto.randomUUID()}`);
  return <Chat id={chat} saved={chats.get(chat)?.messages ?? []} />;
}
