import assert from 'node:assert/strict';
import { globSync } from 'node:fs';
import { describe, test } from 'node:test';
import { fileURLToPath } from 'node:url';
import reference from '../../typedoc.json' with { type: 'json' };
import { problemsOf } from './compile.ts';
import { WORLD } from './docstring-world.ts';
import { ENTRY_POINTS } from './entry-points.ts';
import { findCodeBlocks, readRepositoryFile } from './markdown.ts';

const root = fileURLToPath(new URL('../../', import.meta.url));

describe('the API reference', () => {
  test('has every entry point under its import name', () => {
    assert.deepEqual(reference.entryPoints.toSorted(), ENTRY_POINTS.map(({ path }) => path).toSorted());
    for (const { name, path } of ENTRY_POINTS) {
      assert.ok(readRepositoryFile(path).includes(` * @module ${name}\n`), path);
    }
  });

  test('has only examples that compile against the public entry points', () => {
    const examples = new Map(
      globSync('packages/{consensus,groups,lmdb,testing}/src/**/*.ts', { cwd: root }).flatMap(examplesIn),
    );
    assert.ok(examples.size > 10);
    assert.deepEqual(problemsOf(examples, { noUnusedLocals: false, verbatimModuleSyntax: false }), []);
  });
});

/** Returns each example as a module that imports the public names that it uses. */
function examplesIn(path: string): readonly (readonly [string, string])[] {
  const docstrings = readRepositoryFile(path).match(/^ *\/\*\*$[\s\S]*?\*\/$/gm) ?? [];
  const texts = docstrings.map((docstring) => docstring.replaceAll(/^ *(\/\*\*|\*\/|\* ?)/gm, ''));
  const blocks = texts.flatMap((text) => findCodeBlocks(text)).filter(({ language }) => language === 'ts');
  return blocks.map(({ code }, number) => {
    const body = `${WORLD}export async function example(): Promise<void> {\n${code}}\n`;
    return [`${root}${path.replaceAll('/', '-')}-example-${number + 1}.ts`, `${importsFor(body)}${body}`];
  });
}

function importsFor(code: string): string {
  const missing = new Set(code.match(/\b[A-Za-z]\w+\b/g));
  missing.delete('type');
  const lines = ENTRY_POINTS.map(({ name, path }) => {
    const exported = readRepositoryFile(path).match(/\b\w+\b(?=[^{}]*\} from)/g) ?? [];
    return `import { ${exported.filter((word) => missing.delete(word)).join(', ')} } from '${name}';\n`;
  });
  return lines.join('');
}
