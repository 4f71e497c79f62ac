/** Compiles the package in the working directory: `npm run build` in it, or at the root for all. */
import { execFileSync } from 'node:child_process';
import { globSync, readFileSync, rmSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';

const MODULES = fileURLToPath(new URL('../../node_modules/', import.meta.url));

/** The same code and comments in fewer bytes. */
const SHORT_STYLE = ['--indent-style=tab', '--semicolons=as-needed'];

rmSync('dist', { recursive: true, force: true });
run('typescript-native/bin/tsc', '-p', 'tsconfig.build.json');
removeHiddenDeclarations();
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

function run(command: string, ...args: string[]): void {
  execFileSync(join(MODULES, command), args, { stdio: ['ignore', 'ignore', 'inherit'] });
}
