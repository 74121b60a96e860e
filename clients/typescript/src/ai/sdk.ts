// The parts of the SDK that its version 6 lacks. On Node 20, npm installs that version by default.
import * as sdk from "ai";
import * as internal from "ai/internal";

// A bundler fails at a missing export that is named directly.
const all = { ...sdk, ...internal };

export const { parseToolCall, toUIMessageChunk } = all;

/** It has neither of the functions above, and ignores an agent's `toolApproval`. */
export const isVersion6 = !("toUIMessageChunk" in all);

/** The SDK is older than 7.1.1, which has made an agent's settings public. */
export const isTooOld = !("settings" in sdk.ToolLoopAgent.prototype);

export const upgradeAdvice = "install ai 7.1.1 or later, with npm install ai@latest";
