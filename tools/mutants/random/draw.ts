/** Draws mutants that pass the type check. The same seed and sources give the same list; a larger count extends it. */
import { createHash } from 'node:crypto';
import { globSync, readFileSync } from 'node:fs';
import { basename, resolve } from 'node:path';
import ts from 'typescript';
import { UsageError } from '../../shared/command.ts';
import type { Patch } from '../mutant.ts';
import { type Mutation, mutate, mutationsIn } from './mutations.ts';

export interface DrawnMutant {
  readonly name: string;
  readonly mutation: Mutation;
  /** The mutation in the form that `--file` reads. */
  readonly patches: readonly Patch[];
}

export interface DrawOptions {
  readonly seed: number;
  readonly count: number;
  /** Folders and files, from the root of the repository. */
  readonly paths: readonly string[];
}

/** @throws UsageError if the paths have no source file */
export function draw({ seed, count, paths }: DrawOptions): readonly DrawnMutant[] {
  const files = paths.flatMap((path) => globSync(path.endsWith('.ts') ? path : `${path}/**/*.ts`)).toSorted();
  if (files.length === 0) {
    throw new UsageError(`there is no source file in ${paths.join(', ')}`);
  }
  const ranked = files
    .flatMap((file) => mutationsIn(file, readFileSync(file, 'utf8')))
    .map((mutation) => ({ mutation, rank: rankOf(seed, mutation) }))
    .toSorted((a, b) => (a.rank < b.rank ? -1 : 1));
  const hasValidTypes = createTypeCheck(files);
  const drawn: DrawnMutant[] = [];
  for (const { mutation, rank } of ranked) {
    if (drawn.length === count) {
      break;
    }
    const text = readFileSync(mutation.file, 'utf8');
    if (hasValidTypes(mutation.file, mutate(text, mutation))) {
      const name = `${basename(mutation.file, '.ts')}-${mutation.line}-${rank.slice(0, 6)}`;
      drawn.push({ name, mutation, patches: [patchOf(text, mutation)] });
    }
  }
  return drawn;
}

function rankOf(seed: number, { file, start, end, replacement }: Mutation): string {
  return createHash('sha256').update([seed, file, start, end, replacement].join()).digest('hex');
}

/** Takes whole lines, and more of the preceding ones until the text occurs only once in the file. */
function patchOf(text: string, { file, start, end, replacement }: Mutation): Patch {
  const to = text.indexOf('\n', end);
  let from = text.lastIndexOf('\n', start) + 1;
  while (from > 0 && text.split(text.slice(from, to)).length > 2) {
    from = text.lastIndexOf('\n', from - 2) + 1;
  }
  return { file, search: text.slice(from, to), replace: text.slice(from, start) + replacement + text.slice(end, to) };
}

/** Returns a function that checks one of the files with another text, under the project's compiler options. */
function createTypeCheck(files: readonly string[]): (file: string, text: string) => boolean {
  const { config } = ts.readConfigFile('tsconfig.json', ts.sys.readFile);
  const { options } = ts.convertCompilerOptionsFromJson(config.compilerOptions, resolve('.'));
  let edited = { path: '', text: '', version: 0 };
  const service = ts.createLanguageService({
    ...ts.sys,
    useCaseSensitiveFileNames: () => true,
    getCompilationSettings: () => options,
    getDefaultLibFileName: ts.getDefaultLibFilePath,
    getScriptFileNames: () => files.map((file) => resolve(file)),
    getScriptVersion: (path) => String(path === edited.path ? edited.version : 0),
    getScriptSnapshot: (path) =>
      ts.ScriptSnapshot.fromString(path === edited.path ? edited.text : (ts.sys.readFile(path) ?? '')),
  });
  return (file, text) => {
    const path = resolve(file);
    edited = { path, text, version: edited.version + 1 };
    return service.getSyntacticDiagnostics(path).length === 0 && service.getSemanticDiagnostics(path).length === 0;
  };
}
