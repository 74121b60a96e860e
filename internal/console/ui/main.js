// Opens the page of the address, keeps it fresh, and reports what goes wrong.

import { address, currentAddress } from "./address.js";
import { ApiError, get, hasToken, setToken } from "./api.js";
import { deadLettersPage } from "./deadletters.js";
import { fixed, h, update, visible } from "./dom.js";
import { time } from "./format.js";
import { groupPage } from "./group.js";
import { loginForm } from "./login.js";
import { messagePage, messagesPage } from "./messages.js";
import { overviewPage } from "./overview.js";
import { publishPage } from "./publish.js";
import { settingsPage } from "./settings.js";
import { topicPage } from "./topic.js";
import { deadTopicsPage, topicsPage } from "./topics.js";
import { card, describe, link, note } from "./widgets.js";

const refreshMs = 2000;

/** @typedef {{title: string, build: Page, right?: string, tab?: string}} Entry */

/** @type {Map<string, Entry>} */
const brokerPages = new Map([
  ["", { title: "Overview", build: overviewPage }],
  ["topics", { title: "Topics", build: topicsPage }],
  ["dead", { title: "Dead letters", build: deadTopicsPage }],
]);

/** @type {Map<string, Entry>} Those with a tab are part of another page. */
const topicPages = new Map([
  ["topic", { title: "Summary", build: topicPage, right: "watch" }],
  ["group", { title: "Group", build: groupPage, right: "watch", tab: "topic" }],
  ["messages", { title: "Messages", build: messagesPage, right: "read" }],
  ["message", { title: "Message", build: messagePage, right: "read", tab: "messages" }],
  ["dead", { title: "Dead letters", build: deadLettersPage, right: "read" }],
  ["settings", { title: "Settings", build: settingsPage, right: "watch" }],
  ["publish", { title: "Publish", build: publishPage, right: "publish" }],
]);

/** @type {Identity | undefined} */
let me;
let timer = 0;
let awaySince = 0;

/** Builds the page of the address, and refreshes it until another one opens. */
function open() {
  const { page, params } = currentAddress();
  const topic = params.get("topic") ?? "";
  const entry = (topic ? topicPages : brokerPages).get(page);
  const root = h("div", { class: "page", "aria-busy": page !== "login" && "true" });
  fixed("main").replaceChildren(root);
  document.title = visible([topic, entry?.title, "MortarMQ"].filter(Boolean).join(" · "));
  drawNavigation(topic ? "topics" : page);
  clearTimeout(timer);

  /** @type {(() => Promise<void>) | undefined} */
  let refresh;
  const build = async () => {
    /** @type {Identity} */
    const identity = await get("v1/whoami", { topic: topic || undefined });
    me = identity;
    drawAccount();
    if (!entry) throw new ApiError(404, "", "the console has no such page");
    if (entry.right && !identity.may.includes(entry.right)) {
      // Without users, any token has every right. So signing in helps.
      throw identity.login === "tokens" ? new ApiError(401, "AUTH_FAILED", "") : new ApiError(403, "NOT_PERMITTED", "");
    }
    const view = { root, params, topic, me: identity };
    if (topic) root.append(topicHead(view, entry.tab ?? page));
    return entry.build(view);
  };
  const tick = async () => {
    try {
      if (!refresh || !document.hidden) {
        refresh ??= await build();
        await refresh();
        if (root.isConnected) showAway(undefined);
      }
    } catch (error) {
      if (root.isConnected && !report(error, root)) return;
    } finally {
      root.removeAttribute("aria-busy");
    }
    if (root.isConnected) timer = setTimeout(tick, refreshMs);
  };
  if (page === "login") root.append(loginForm(false, () => location.replace(address(""))));
  else tick();
}

/**
 * Shows the error of a refresh, and returns whether to try again.
 * @param {unknown} error
 * @param {HTMLElement} root
 */
function report(error, root) {
  if (error instanceof ApiError && error.passing) {
    showAway(error);
    return true;
  }
  showAway(undefined);
  if (error instanceof ApiError && error.status === 401) {
    root.replaceChildren(loginForm(hasToken(), open));
    setToken("");
    me = undefined;
    drawAccount();
    root.querySelector("input")?.focus();
  } else {
    root.replaceChildren(card("This page cannot be shown", note(describe(error)), note(link("", {}, "Go to the overview"))));
    if (!(error instanceof ApiError)) reportError(error);
  }
  return false;
}

/** @param {ApiError | undefined} error */
function showAway(error) {
  awaySince = error ? awaySince || Date.now() : 0;
  document.body.classList.toggle("stale", Boolean(error));
  update(fixed("#away"), error && h("p", {}, h("b", {}, describe(error)), ` Since ${time(awaySince)} this page is out of date. It recovers by itself.`));
}

/** @param {string} page */
function drawNavigation(page) {
  update(fixed("#nav"), [...brokerPages].map(([name, { title }]) => h("a", { href: address(name), "aria-current": name === page && "page" }, title)));
}

/**
 * @param {View} view
 * @param {string} tab
 */
function topicHead({ topic, me: { may } }, tab) {
  // A dead-letter topic has only messages and groups.
  const has = (/** @type {string} */ name) => !topic.endsWith(".dlq") || name === "topic" || name === "messages";
  const tabs = [...topicPages].filter(([name, e]) => !e.tab && may.includes(e.right ?? "") && has(name));
  return h("div", { class: "topic-head" }, h("h1", {}, topic), h("nav", { class: "tabs", "aria-label": "Pages of the topic" },
    tabs.map(([name, { title }]) => h("a", { href: address(name, { topic }), "aria-current": name === tab && "page" }, title))));
}

function drawAccount() {
  const signOut = () => {
    setToken("");
    open();
  };
  update(fixed("#account"),
    me?.user && h("span", { class: "user" }, me.user),
    me?.login === "tokens" && !hasToken() &&
      link("login", {}, me.may.includes("read") ? "Sign in to make changes" : "Sign in to read messages and make changes"),
    me && hasToken() && h("button", { class: "quiet", onclick: signOut }, "Sign out"),
    h("button", { class: "quiet", id: "theme", title: "Light or dark", "aria-label": "Switch between light and dark", onclick: switchTheme }, "◐"));
}

function switchTheme() {
  const system = matchMedia("(prefers-color-scheme: dark)").matches ? "dark" : "light";
  const wanted = (document.documentElement.dataset.theme || system) === "dark" ? "light" : "dark";
  // Whoever returns to the system's theme follows the system again.
  document.documentElement.dataset.theme = wanted === system ? "" : wanted;
  localStorage.setItem("mortarmq theme", document.documentElement.dataset.theme);
}

addEventListener("hashchange", () => {
  open();
  scrollTo(0, 0);
  fixed("main").focus({ preventScroll: true });
});
addEventListener("keydown", (event) => {
  const typing = event.target instanceof HTMLInputElement || event.target instanceof HTMLTextAreaElement;
  const search = document.querySelector("input[type=search]");
  if (event.key === "/" && !typing && search instanceof HTMLElement) {
    event.preventDefault();
    search.focus();
  }
});
document.documentElement.dataset.theme = localStorage.getItem("mortarmq theme") ?? "";
drawAccount();
open();
