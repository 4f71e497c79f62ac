/** Loads the source of an earlier release from the git history. */
import { execFileSync, spawnSync } from 'node:child_process';
import { cpSync, mkdirSync, symlinkSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath, pathToFileURL } from 'node:url';
import { temporaryDirectory } from '../../../../test/support/temporary-directory.ts';

const ROOT = fileURLToPath(new URL('../../../..', import.meta.url));

/** False in a shallow clone. */
export function hasCommit(commit: string): boolean {
  return spawnSync('git', ['cat-file', '-e', commit], { cwd: ROOT }).status === 0;
}

/** Extracts `consensus` and the named packages, and returns the URL of their folder `packages`. */
export function extractRelease(commit: string, packages: readonly string[]): string {
  const [folder, names] = [temporaryDirectory(), ['consensus', ...packages]];
  const paths = names.flatMap((name) => [`packages/${name}/src`, `packages/${name}/package.json`]);
  execFileSync('git', ['archive', `--output=${join(folder, 'source.tar')}`, commit, ...paths], { cwd: ROOT });
  execFileSync('tar', ['xf', 'source.tar'], { cwd: folder });
  // The releases up to 0.9.0 import the dashboard's page from the folder `features`.
  const page = (parent: string): string => `packages/consensus/src/${parent}operations/generated`;
  cpSync(join(ROOT, page('')), join(folder, page('features/')), { recursive: true });
  mkdirSync(join(folder, 'node_modules'));
  for (const name of names) {
    symlinkSync(`../packages/${name}`, join(folder, `node_modules/zlayer-${name}`));
  }
  return pathToFileURL(join(folder, 'packages')).href;
}
