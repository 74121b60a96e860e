// Reads the source text of a function.

export const commentsAndTexts = /\/\/.*|\/\*[^]*?\*\/|(["'`])(?:\\[^]|(?!\1)[^\\])*\1/g;
// In code without semicolons, a line break between two words or values ends a statement too.
const statementEnd = /[;{}]|(?<=[\w$)\]])(?<!\bawait)[ \t\r]*\n\s*(?=[\w$])/;

/**
 * Returns the unfinished statement at the end of `code`, without white space and without the
 * content of closed brackets. Each `await` or `return` becomes `@`.
 */
export function statementBefore(code: string): string {
  const statement = outlineOf(code).split(statementEnd).at(-1)!;
  return statement.replace(/\b(?:await|return)\b/g, "@").replace(/\s|\?(?=\.|$)/g, "");
}

/** Removes the content of closed brackets. */
export function outlineOf(code: string): string {
  const opened: number[] = [];
  const outline: string[] = [];
  for (const char of code) {
    if (")]}".includes(char)) outline.length = opened.pop() ?? outline.length;
    outline.push(char);
    if ("([{".includes(char)) opened.push(outline.length);
  }
  return outline.join("");
}

/** Returns the index of the parenthesis or brace that closes the one at `start`. */
export function closingOf(code: string, start: number): number {
  const closing = code[start] === "{" ? "}" : ")";
  for (let at = start, depth = 0; at < code.length; at++) {
    if (code[at] === code[start]) depth++;
    if (code[at] === closing && --depth === 0) return at;
  }
  return code.length;
}
