// Compares the guide's chat with the same chat under the plain SDK.
import assert from "node:assert/strict";
import { test } from "node:test";
import { cases } from "./ai/agents.js";
import { guideSite, Page } from "./ai/chat.js";
import { startProvider } from "./ai/provider.js";

test("what toModelOutput hides stays hidden in the next message", async (t) => {
  const each = cases["a hidden card number"]!;
  const { model, requests } = await startProvider("openai", each.turns);
  const page = new Page(guideSite(t, each, model), each);
  for (const question of ["help", "thanks"]) await page.ask(question);
  assert.deepEqual(
    requests.map((request) => /card (\d+)/.exec(JSON.stringify(request))?.[1]),
    [undefined, "1111", "1111"],
  );
});
