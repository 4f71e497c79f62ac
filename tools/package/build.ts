/** Compiles the package in the working directory: `npm run build` in it, or at the root for all. */
import { execFileSync } from 'node:child_process';
import { globSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';

const MODULES = fileURLToPath(new URL('../../node_modules/', import.meta.url));

/** The same code and comments in fewer bytes. */
const SHORT_STYLE = [
  '--indent-style=tab',
  '--semicolons=as-needed',
  '--trailing-commas=none',
  '--arrow-parentheses=as-needed',
  '--bracket-spacing=false',
];

rmSync('dist', { recursive: true, force: true });
run('typescript-native/bin/tsc', '-p', 'tsconfig.build.json');
removeHiddenDeclarations();
removeTracesOfTypes();
// Users read what they install.
run('.bin/biome', 'format', '--write', '--vcs-enabled=false', '--log-level=error', ...SHORT_STYLE, 'dist');

/** Types that no entry point leads to can't be used: a third of them. */
function removeHiddenDeclarations(): void {
  const { exports } = JSON.parse(readFileSync('package.json', 'utf8'));
  const reached = new Set<string>(
    Object.values<{ types?: string }>(exports)
      .flatMap(({ types }) => types ?? [])
      .map((path) => join(path)),
  );
  for (const path of reached) {
    for (const [, target = ''] of readFileSync(path, 'utf8').matchAll(/(?:from|import)[ (]'(\.[^']+)'/g)) {
      reached.add(join(dirname(path), target.replace(/\.ts$/, '.d.ts')));
    }
  }
  for (const path of globSync('dist/**/*.d.ts')) {
    if (!reached.has(path)) {
      rmSync(path);
    }
  }
}

/** The compiler leaves a module without code for each file of types, and the comments on casts that it took out. */
function removeTracesOfTypes(): void {
  const modules = new Map(globSync('dist/**/*.js').map((path) => [path, readFileSync(path, 'utf8')]));
  const named = new Set(
    [...modules, ['package.json', readFileSync('package.json', 'utf8')] as const].flatMap(([path, text]) =>
      [...text.matchAll(/['"](\.[^'"\s]+\.js)['"]/g)].map(([, target = '']) => join(dirname(path), target)),
    ),
  );
  for (const [path, text] of modules) {
    if (!named.has(path) && text.replaceAll(/\/\*.*?\*\//gs, '').trim() === 'export {};') {
      rmSync(path);
    } else {
      writeFileSync(path, text.replaceAll(/^ *\/\/ A cast[:,] .*\.\n(?! *\/\/)/gm, ''));
    }
  }
}

function run(command: string, ...args: string[]): void {
  execFileSync(join(MODULES, command), args, { stdio: ['ignore', 'ignore', 'inherit'] });
}
