// Prints the public API of the TypeScript library, as one fact per line. The argument is the
// directory with its sources. A compatible change only adds lines, and a breaking change removes at
// least one. No line names a file or an unexported type, so their names may change freely.

import { resolve } from "node:path";
import * as ast from "typescript/ast";
import * as ts from "typescript/sync";

const sources = resolve(process.argv[2] ?? "src");
const entries = { "": `${sources}/index.ts`, "testing.": `${sources}/testing.ts` };
const api = new ts.API();
const program = api.createProgram(Object.values(entries), {
  strict: true,
  target: ts.ScriptTarget.ESNext,
  module: ts.ModuleKind.Preserve,
  lib: ["lib.esnext.d.ts"],
  types: ["node"],
});
const { checker } = program.getProject();
const facts = new Set<string>();

const exported = Object.entries(entries).flatMap(([prefix, file]) =>
  checker.getExportsOfModule(checker.getSymbolAtLocation(program.getSourceFile(file)!)!).map((name) => ({
    subject: prefix + name.name,
    symbol: name.flags & ts.SymbolFlags.Alias ? checker.getAliasedSymbol(name) : name,
    isTypeOnly: name.declarations.some((d) => ast.isTypeOnlyImportOrExportDeclaration(d.resolve()!)),
  })),
);

function isOurs(symbol: ts.Symbol | undefined): boolean {
  return symbol?.declarations.some((d) => d.resolve()!.getSourceFile().fileName.startsWith(sources)) ?? false;
}

function isPublic(member: ts.Symbol): boolean {
  const hidden = member.declarations.some((d) => ast.getCombinedModifierFlags(d.resolve()!) & ts.ModifierFlags.NonPublicAccessibilityModifier);
  return isOurs(member) && !hidden && !member.name.startsWith("#");
}

/**
 * Adds a fact for each type that `subject` may have, which is each member of a union. `outer` lists
 * the enclosing types that are being described, so that a recursive type does not loop.
 */
function addType(subject: string, type: ts.Type, outer: ts.Type[]): void {
  for (const member of type.isUnionType() ? type.getTypes() : [type]) {
    const symbol = member.getSymbol();
    const known = exported.find((e) => e.symbol === symbol);
    if (member.flags & ts.TypeFlags.TypeParameter) {
      facts.add(`${subject}: may be generic`);
    } else if (!(member.flags & ts.TypeFlags.StructuredType)) {
      facts.add(`${subject}: may be ${checker.typeToString(member)}`);
    } else if (known && known.symbol.flags & ts.SymbolFlags.Class) {
      facts.add(`${subject}: may be ${known.subject}`);
    } else if (symbol && !isOurs(symbol) && !/^__|Options$/.test(symbol.name)) {
      // The type belongs to another package, so record only its name. Anonymous types and types
      // named *Options are recorded by their shape instead.
      facts.add(`${subject}: may be ${symbol.name}`);
      const [item] = member.isTypeReference() ? checker.getTypeArguments(member) : [];
      if (item && /Promise|Iter|Generator|^(Readonly)?Array/.test(symbol.name)) addType(`${subject}<>`, item, outer);
    } else if (!outer.includes(member)) {
      if (known) facts.add(`${subject}: may be ${known.subject}`);
      addShape(subject, member, [...outer, member]);
    }
  }
}

function addShape(subject: string, type: ts.Type, outer: ts.Type[]): void {
  // Callers supply options and arguments, so these must not gain a required property. Every other
  // type must not lose one.
  const isInput = /(Options|Filter|\(\d+\))(\.\w+)*$/.test(subject);
  const required: string[] = [];
  for (const member of type.getProperties().filter(isPublic)) {
    const name = checker.symbolToString(member);
    facts.add(`${subject}: has ${name}`);
    if (!(member.flags & ts.SymbolFlags.Optional)) required.push(name);
    addType(`${subject}.${name}`, checker.getTypeOfSymbol(member), outer);
  }
  if (isInput) facts.add(`${subject}: needs only [${required.toSorted().join(", ")}]`);
  else for (const name of required) facts.add(`${subject}: always has ${name}`);

  for (const index of checker.getIndexInfosOfType(type)) addType(`${subject}[]`, index.valueType, outer);
  for (const signature of [...type.getCallSignatures(), ...type.getConstructSignatures()]) addCall(subject, signature, outer);
}

function addCall(subject: string, signature: ts.Signature, outer: ts.Type[]): void {
  for (const [i, parameter] of signature.getParameters().entries()) {
    const declared = parameter.valueDeclaration!.resolve() as ast.ParameterDeclaration;
    if (checker.isOptionalParameter(declared) || declared.dotDotDotToken) facts.add(`${subject}: takes ${i} arguments`);
    addType(`${subject}(${i + 1})`, checker.getTypeOfSymbol(parameter), outer);
  }
  facts.add(`${subject}: takes ${signature.parameters.length} arguments`);
  addType(`${subject}()`, signature.getReturnType(), outer);
}

for (const { subject, symbol, isTypeOnly } of exported) {
  if (symbol.flags & ts.SymbolFlags.Value && !isTypeOnly) {
    facts.add(`${subject}: is a value`);
    addShape(symbol.flags & ts.SymbolFlags.Class ? `class ${subject}` : subject, checker.getTypeOfSymbol(symbol), []);
  }
  if (symbol.flags & ts.SymbolFlags.Type) {
    facts.add(`${subject}: is a type`);
    const type = checker.getDeclaredTypeOfSymbol(symbol);
    if (type.isClassOrInterface()) addShape(subject, type, [type]);
    else addType(subject, type, []);
    // Record the size of a union of literals, because a new member would break an exhaustive
    // switch.
    const members = type.isUnionType() ? type.getTypes() : undefined;
    if (members?.every((member) => member.isLiteralType() && !member.isBooleanLiteralType())) facts.add(`${subject}: has ${members.length} members`);
    if (!isTypeOnly) for (const base of type.getBaseTypes() ?? []) facts.add(`${subject}: extends ${base.getSymbol()!.name}`);
  }
}
api.close();
console.log([...facts].toSorted().join("\n"));
