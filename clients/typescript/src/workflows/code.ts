// Reads the source text of a function.

export const commentsAndTexts = /\/\/.*|\/\*[^]*?\*\/|(["'`])(?:\\[^]|(?!\1)[^\\])*\1/g;
// In code without semicolons, a line break between two words or values ends a statement too.
const statementEnd = /[;{}]|(?<=[\w$)\]])(?<!\bawait)[ \t\r]*\n\s*(?=[\w$])/;

/**
 * Returns the unfinished statement at the end of `code`, without white space and without the
 * content of closed brackets. Each `await` or `return` becomes `@`.
 */
export function statementBefore(code: string): string {
  const opened: number[] = [];
  const outline: string[] = [];
  for (const char of code) {
    if (")]}".includes(char)) outline.length = opened.pop() ?? outline.length;
    outline.push(char);
    if ("([{".includes(char)) opened.push(outline.length);
  }
  const statement = outline.join("").split(statementEnd).at(-1)!;
  return statement.replace(/\b(?:await|return)\b/g, "@").replace(/\s|\?(?=\.|$)/g, "");
}

/** Returns the index of the parenthesis that closes the one at `start`. */
export function closingOf(code: string, start: number): number {
  for (let at = start, depth = 0; at < code.length; at++) {
    if (code[at] === "(") depth++;
    if (code[at] === ")" && --depth === 0) return at;
  }
  return code.length;
}
