import assert from 'node:assert/strict';
import { globSync, readFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { test } from 'node:test';
import { fileURLToPath } from 'node:url';
import ts from 'typescript';

const root = fileURLToPath(new URL('../../', import.meta.url));

// `npm run check -- reference` also checks members, but only in the packages of the API reference.
test('every export of every package has a docstring', () => {
  const files = globSync(`${root}packages/*/package.json`).flatMap(publicSourcesOf);
  assert.ok(files.length > 15);
  const { config } = ts.readConfigFile(`${root}tsconfig.json`, ts.sys.readFile);
  const { options } = ts.parseJsonConfigFileContent({ ...config, include: [], files: [] }, ts.sys, root);
  // Following exports needs no types, and parsing those of JavaScript and Node.js would take most of the time.
  const program = ts.createProgram(files, { ...options, noLib: true, types: [] });
  const checker = program.getTypeChecker();
  const undocumented = files.flatMap((file) => {
    const source = program.getSourceFile(file);
    const entryPoint = source && checker.getSymbolAtLocation(source);
    assert.ok(entryPoint, file);
    return checker
      .getExportsOfModule(entryPoint)
      .map((symbol) => (symbol.flags & ts.SymbolFlags.Alias ? checker.getAliasedSymbol(symbol) : symbol))
      .filter(
        (symbol) => !symbol.declarations?.some((declaration) => ts.getJSDocCommentsAndTags(declaration).length > 0),
      )
      .map(({ name }) => `${file.slice(root.length)}: ${name}`);
  });
  assert.deepEqual(undocumented, []);
});

/** Returns the source files of the entry points that a manifest exports, except the internal ones. */
function publicSourcesOf(manifest: string): readonly string[] {
  const exported: Record<string, { 'zlayer-source'?: string }> =
    JSON.parse(readFileSync(manifest, 'utf8')).exports ?? {};
  return Object.entries(exported).flatMap(([name, { 'zlayer-source': source }]) =>
    source === undefined || /^\.\/(toolkit|test-support)/.test(name) ? [] : [join(dirname(manifest), source)],
  );
}
