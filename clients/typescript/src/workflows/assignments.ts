// Finds a variable of a handler that one of its steps changes. A replay skips the step, and would
// continue with the old value. A program cannot look into a closure, so this reads the source.
import { closingOf, commentsAndTexts, outlineOf, statementBefore } from "./code.js";

const members = String.raw`(?:\.[\w$]+|\[[^\]]*\])*?`;
const assigns = "=(?![=>])";
const updates = String.raw`[-+*/]=|\+\+|--`;
const inserts = String.raw`\.(?:push|unshift|set|add)\(`;
// A minifier gives many variables the same letter, so names of one character are left out.
const changes = new RegExp(
  String.raw`(?<![\w$.])([a-z_$][\w$]+)(${members})\s*(?:${assigns}|${updates}|(${inserts}))`,
  "gi",
);
/** Begins code that decides no result: logging, and the cleanup that each run does for itself. */
const aside = /\b(?:console|log|logger)(?:\.\w+)?\(|\bclear(?:Interval|Timeout)\(|\bfinally\s*\{/;
const found = new Map<string, Map<string, string | undefined>>();

/** Returns a variable that the function `step` changes, and that the `handler` around it reads. */
export function findAssigned(handler: string, step: string): string | undefined {
  const ofHandler = found.getOrInsertComputed(handler, () => new Map());
  return ofHandler.getOrInsertComputed(step, () => search(codeOf(handler), codeOf(step)));
}

function search(handler: string, step: string): string | undefined {
  const start = handler.indexOf(step);
  if (start < 0) return undefined;
  const [before, after] = [handler.slice(0, start), handler.slice(start + step.length)];
  for (const { 1: variable, 2: member, 3: insertion, index } of step.matchAll(changes)) {
    if (mayBeSkipped(step.slice(0, index))) continue;
    const name = String.raw`(?<![\w$]|[^.]\.)${RegExp.escape(variable!)}(?![\w$])`;
    const has = (code: string, pattern: string) => new RegExp(pattern).test(code);
    // A module's counter or cache is not the workflow's state.
    const isOwn = countDeclarations(before, name) === 1 && countDeclarations(handler, name) === 1;
    // Any other object may be a row that each run loads again, or have an `add` of its own.
    const literal = member ? "[[{]" : "\\[";
    const isPlain = has(before, String.raw`${name}\s*=\s*(?:${literal}|new (?:Map|Set)\b)`);
    if (!isOwn || ((member || insertion) && !isPlain)) continue;
    const isClosed = has(handler, String.raw`${name}\??\.(?:close|end|release|destroy|rollback)\(`);
    const statement = statementBefore(before);
    const isReturned =
      has(statement, `${name}[^(]*=`) ||
      (statement.includes("=@") && has(step, String.raw`\breturn\b[^;]*${name}`));
    if (isClosed || isReturned) continue;
    if (has(before, String.raw`\bwhile\s*\([^{;]*${name}`) || reads(after, name)) return variable;
  }
  return undefined;
}

/**
 * Reports whether a function that begins with `code` may never run what follows. A job in which the
 * change has not happened must not be held.
 */
function mayBeSkipped(code: string): boolean {
  const body = outlineOf(code).replace(/^[^]*?(?:=>|\{)/, "");
  const enclosing = body.replace(/[^;{}]*(?:;|\{\})/g, "");
  const branching = /\b(?:if|else|catch|switch|function)\b|=>|&&|\|\||\?/;
  return branching.test(enclosing) || /\b(?:return|continue)\b[^]*[;}]/.test(code);
}

/** Reports whether `code` reads the variable before it sets it anew. */
function reads(code: string, name: string): boolean {
  const use = String.raw`${name}(?!\s*:|${members}\s*(?:${updates}|${inserts}))`;
  const first = new RegExp(String.raw`${use}(${members}\s*(?:\?\?|\|\|)?${assigns})?`).exec(code);
  return first !== null && !first[1];
}

/** Counts the variables, parameters and destructured fields that seem to have this name. */
function countDeclarations(code: string, name: string): number {
  const forms = [
    String.raw`\b(?:let|var|const)\s+(?:[\w$]+\s*(?:=[^,;()[\]{}]*)?,\s*)*${name}`,
    String.raw`\b(?:let|var|const)\s*[[{][^=;]*${name}`,
    String.raw`${name}(?:[^();]*\))?\s*=>`,
  ];
  return code.match(new RegExp(forms.join("|"), "g"))?.length ?? 0;
}

/** Removes comments, texts and each `aside`, but keeps the expressions of template literals. */
function codeOf(source: string): string {
  let code = source.replace(commentsAndTexts, (text, quote) =>
    quote === "`" ? `(${text.match(/(?<=\$\{)[^}]*/g) ?? ""})` : "",
  );
  for (let call; (call = aside.exec(code));) {
    const end = closingOf(code, call.index + call[0].length - 1);
    code = code.slice(0, call.index) + code.slice(end + 1);
  }
  return code;
}
