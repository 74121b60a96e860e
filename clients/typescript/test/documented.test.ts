import assert from "node:assert/strict";
import { test } from "node:test";
import { fileURLToPath } from "node:url";
import ts from "typescript";

test("each parameter of a public call is documented", () => {
  const entries = ["index", "testing", "nestjs", "browser", "ai"].map((name) =>
    fileURLToPath(new URL(`../dist/types/${name}.d.ts`, import.meta.url)),
  );
  const program = ts.createProgram(entries, { noLib: true, types: [] });
  const checker = program.getTypeChecker();
  const missing: string[] = [];
  let parameters = 0;
  for (const entry of entries) {
    const module = checker.getSymbolAtLocation(program.getSourceFile(entry)!)!;
    for (const name of checker.getExportsOfModule(module)) {
      const symbol = name.flags & ts.SymbolFlags.Alias ? checker.getAliasedSymbol(name) : name;
      const declaration = symbol.declarations![0]!;
      const hasMembers =
        ts.isClassDeclaration(declaration) || ts.isInterfaceDeclaration(declaration);
      const isTypeOnly = name.declarations!.some(ts.isTypeOnlyImportOrExportDeclaration);
      for (const call of hasMembers ? declaration.members : [declaration]) {
        if (!ts.isFunctionLike(call) || (isTypeOnly && ts.isConstructorDeclaration(call))) continue;
        for (const parameter of call.parameters) {
          parameters++;
          if (ts.getJSDocParameterTags(parameter)[0]?.comment) continue;
          missing.push(`${name.name}.${call.name?.getText()}: ${parameter.name.getText()}`);
        }
      }
    }
  }
  assert.deepEqual(missing, []);
  assert.ok(parameters > 100, `only ${parameters} were found`);
});
