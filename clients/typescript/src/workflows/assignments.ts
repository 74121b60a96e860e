// Finds a variable of a handler that one of its steps changes. A replay skips the step, and would
// continue with the old value. A program cannot look into a closure, so this reads the source.
import { closingOf, commentsAndTexts, statementBefore } from "./code.js";

const members = String.raw`(?:\.[\w$]+|\[[^\]]*\])*?`;
const assigns = "=(?![=>])";
const updates = String.raw`[-+*/]=|\+\+|--`;
const inserts = String.raw`\.(?:push|unshift|set|add)\(`;
// A minifier gives many variables the same letter, so names of one character are left out.
const changes = new RegExp(
  String.raw`(?<![\w$.])([a-z_$][\w$]+)(${members})\s*(?:${assigns}|${updates}|(${inserts}))`,
  "gi",
);
const logging = /\b(?:console|log|logger)(?:\.\w+)?\(/;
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
  for (const [, variable, member, insertion] of step.matchAll(changes)) {
    const name = String.raw`(?<![\w$]|[^.]\.)${RegExp.escape(variable!)}(?![\w$])`;
    const has = (code: string, pattern: string) => new RegExp(pattern).test(code);
    // A module's counter or cache is not the workflow's state.
    const isOwn = countDeclarations(before, name) === 1 && countDeclarations(handler, name) === 1;
    // Any other object may be a row that each run loads again.
    const isPlain = has(before, String.raw`${name}\s*=\s*(?:[[{]|new (?:Map|Set)\b)`);
    if (!isOwn || ((member || insertion) && !isPlain)) continue;
    const isOpenedOnDemand = has(step, String.raw`!\s*${name}\s*\)`);
    const isClosed = has(handler, String.raw`${name}\??\.(?:close|end|release|destroy)\(`);
    const isReturned = has(statementBefore(before), `${name}[^(]*=`);
    if (isOpenedOnDemand || isClosed || isReturned) continue;
    if (has(before, String.raw`\bwhile\s*\([^{;]*${name}`) || reads(after, name)) return variable;
  }
  return undefined;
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

/** Removes comments, texts and logging, but keeps the expressions of template literals. */
function codeOf(source: string): string {
  let code = source.replace(commentsAndTexts, (text, quote) =>
    quote === "`" ? `(${text.match(/(?<=\$\{)[^}]*/g) ?? ""})` : "",
  );
  for (let call; (call = logging.exec(code));) {
    const end = closingOf(code, call.index + call[0].length - 1);
    code = code.slice(0, call.index) + code.slice(end + 1);
  }
  return code;
}
