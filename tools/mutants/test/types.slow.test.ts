/**
 * Tests that the replacement text of every mutant still fits the code around it. A replacement that reads a renamed
 * property would yield `undefined` at run time, and silently inject another bug or none.
 */
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import ts from 'typescript';
import { MUTANTS } from '../all-mutants.ts';
import { patchSource } from '../install-patches.ts';
import type { Mutant } from '../mutant.ts';

const ROOT = join(import.meta.dirname, '../../..');

/** Compiles a copy of each patched file next to its original, so that one program covers all mutants. */
function typeErrors(mutants: readonly Pick<Mutant, 'name' | 'patches'>[]): string[] {
  const copies = new Map<string, string>();
  for (const { name, patches } of mutants) {
    for (const { file } of patches) {
      const path = join(ROOT, file);
      copies.set(path.replace(/\.ts$/, `.${name}.ts`), patchSource(file, readFileSync(path, 'utf8'), patches));
    }
  }
  const { config } = ts.readConfigFile(join(ROOT, 'tsconfig.json'), ts.sys.readFile);
  const lenient = { noUnusedLocals: false, noUnusedParameters: false, allowUnreachableCode: true };
  const { options } = ts.convertCompilerOptionsFromJson({ ...config.compilerOptions, ...lenient }, ROOT);
  const host = ts.createCompilerHost(options);
  host.readFile = (path) => copies.get(path) ?? ts.sys.readFile(path);
  const program = ts.createProgram([...copies.keys()], options, host);
  return [...copies.keys()].flatMap((path) => {
    const source = program.getSourceFile(path);
    return [...program.getSyntacticDiagnostics(source), ...program.getSemanticDiagnostics(source)].map((diagnostic) =>
      ts.formatDiagnostic(diagnostic, host).trim(),
    );
  });
}

test('the replacements of all mutants compile, unlike one that reads a missing property', () => {
  const patch = {
    file: 'packages/consensus/src/core/quorum.ts',
    search: 'voters.length / 2',
    replace: 'voters.size / 2',
  };
  const errors = typeErrors([...MUTANTS, { name: 'stale', patches: [patch] }]);
  assert.match(errors.pop() ?? '', /quorum\.stale\.ts.*Property 'size' does not exist/);
  assert.equal(errors.join('\n'), '');
});
