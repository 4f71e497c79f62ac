/** `npm run release`: versions and packs the packages, and rehearses a release. See docs/internals/development.md. */
import { spawnSync } from 'node:child_process';
import { rmSync } from 'node:fs';
import { createCommand, EXIT_CODES, runCommand, UsageError } from '../shared/command.ts';
import { packWorkspaces, RELEASE_FOLDER } from './tarballs.ts';
import { setVersion } from './version.ts';
import { publishedWorkspaces, ROOT } from './workspaces.ts';

const REHEARSAL_FAILED = 2;

await runCommand(async (argv) => {
  const description =
    'Packs all packages, tests them from a temporary local registry, and upgrades the previous release.';
  const [version] = createCommand('release', description)
    .argument('[version]', 'first set this version in the working tree; by default no source file changes')
    .parse(argv, { from: 'user' }).args;
  // Without it, zlayer-sqlite would have its extension for this machine at most.
  if (spawnSync('zig', ['version']).status !== 0) {
    throw new UsageError('a release needs zig on the PATH: see docs/internals/development.md');
  }
  if (version !== undefined) {
    setVersion(ROOT, version);
  }
  rmSync(RELEASE_FOLDER, { recursive: true, force: true });
  packWorkspaces(publishedWorkspaces(), RELEASE_FOLDER);
  for (const [program, ...args] of [
    [process.execPath, 'tools/test.ts', '--test-timeout=3600000', 'test/compat/rehearsal.ts'],
    [process.execPath, 'tools/test.ts', '--test-timeout=3600000', 'test/compat/upgrade.ts'],
    ['bash', '.ci/run', 'versions'],
  ] as const) {
    if (spawnSync(program, args, { cwd: ROOT, stdio: 'inherit' }).status !== 0) {
      console.error(`the rehearsal failed; do not publish the tarballs in ${RELEASE_FOLDER}`);
      return REHEARSAL_FAILED;
    }
  }
  console.log(`the rehearsal passed; the tarballs are in ${RELEASE_FOLDER}`);
  return EXIT_CODES.ok;
});
