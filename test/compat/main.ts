/** `npm run compat`: runs all setups, and updates their table once they have passed. */
import { spawnSync } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import { createCommand, EXIT_CODES, runCommand } from '../../tools/shared/command.ts';
import { readRepositoryFile } from '../docs/markdown.ts';
import { PLATFORMS_PAGE, SETUPS, withTable } from './setups.ts';

await runCommand(async (argv) => {
  const description = `Runs the whole compatibility suite, and updates ${PLATFORMS_PAGE}. Downloads Next.js, Bun, Deno and more.`;
  createCommand('compat', description).parse(argv, { from: 'user' });
  const args = ['tools/test.ts', '--test-timeout=1800000', 'test/compat/compat.slow.test.ts'];
  const { status } = spawnSync(process.execPath, args, { stdio: 'inherit', env: { ...process.env, COMPAT_ALL: '1' } });
  if (status === EXIT_CODES.ok) {
    writeFileSync(new URL(`../../${PLATFORMS_PAGE}`, import.meta.url), withTable(readRepositoryFile(PLATFORMS_PAGE)));
    console.log(`${PLATFORMS_PAGE} lists ${SETUPS.length} setups`);
  }
  return status ?? EXIT_CODES.interrupted;
});
