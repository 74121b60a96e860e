// Asks for a token.

import { ApiError, get, setToken } from "./api.js";
import { h, update } from "./dom.js";
import { card, field, form, note } from "./widgets.js";

/**
 * @param {boolean} expired whether the broker has refused the token that the tab had
 * @param {() => void} done
 */
export function loginForm(expired, done) {
  const token = h("input", { type: "password", name: "token", required: true, autocomplete: "current-password" });
  const problem = h("p", { class: "problem", role: "alert" }, expired && "Your token is no longer valid.");
  const submit = async () => {
    setToken(token.value.trim());
    try {
      await get("v1/whoami");
    } catch (error) {
      setToken("");
      if (!(error instanceof ApiError && error.status === 401)) throw error;
      update(problem, error.reason ? `The broker rejects this token: ${error.message}.` : "The broker does not know this token.");
      token.select();
      return;
    }
    done();
  };
  return h("div", { class: "login" }, card("Sign in", form("stack", submit,
    field("Token", token), problem, h("button", { class: "primary" }, "Sign in"),
    note("Paste the contents of your token file. The console keeps it until you close this tab."))));
}

/**
 * Explains a 401 behind a single sign-on proxy, where pasting a token would not help.
 * @param {ApiError} error
 */
export function signOnNotice(error) {
  const text = error.reason ? `The broker rejects your sign-in: ${error.message}.` : "Your session has ended.";
  return h("div", { class: "login" }, card("Sign in", form("stack", async () => location.reload(),
    h("p", { class: "problem", role: "alert" }, text), h("button", { class: "primary" }, "Try again"))));
}
