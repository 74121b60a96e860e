// Under --inspect, the debugger's port belongs to the processes that run handlers.

const flags = `${process.env.NODE_OPTIONS ?? ""} ${process.execArgv.join(" ")}`;
const portsInUse = new Set<number>();
/** The address of the first process. It is undefined if none needs a port from us. */
let first: { host: string; port: number } | undefined;

/** Closes the supervisor's own inspector. */
export async function leaveInspectorToChildren(): Promise<void> {
  if (!/--inspect(-brk|-wait)?(=|\s|$)/.test(flags)) return;
  // A Node that is built without the inspector throws at this import.
  const inspector = await import("node:inspector");
  const wasOpen = inspector.url() !== undefined;
  inspector.close();
  if (/--inspect\S*[=: ]0(\s|$)/.test(flags)) return; // the system picks each port
  const host = /--inspect\S*=(\S+:)\d+/.exec(flags)?.[1] ?? "";
  // If the supervisor could not listen, another process has the port, such as npx.
  first = { host, port: process.debugPort + (wasOpen ? 0 : 1) };
}

/** Returns Node's flags for a new process, with the lowest port that no other one has. */
export function reserveInspectorPort(): { execArgv: string[]; release(): void } {
  if (!first) return { execArgv: process.execArgv, release() {} };
  let { port } = first;
  while (portsInUse.has(port)) port++;
  portsInUse.add(port);
  return {
    execArgv: [...process.execArgv, `--inspect-port=${first.host}${port}`],
    release: () => portsInUse.delete(port),
  };
}
