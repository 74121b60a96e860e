/** Compiles a pattern of whole texts, in which only `*` is special and stands for any text. */
export function compileWildcard(pattern: string): RegExp {
  const parts = pattern.split(/\*+/).map((part) => part.replace(/\W/g, "\\$&"));
  return new RegExp(`^${parts.join(".*")}$`, "s");
}
