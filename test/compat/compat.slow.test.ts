/**
 * The compatibility suite: see docs/internals/compatibility.md. With `COMPAT_ALL=1` it includes the heavy setups.
 * `COMPAT_TARBALLS` names a folder of tarballs to test instead of packing the repository.
 */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, before, describe, test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { stopOnSignals } from 'zlayer-consensus';
import { Command, killAllCommands, Project } from './project.ts';
import { SETUPS } from './setups.ts';

const ROOT = fileURLToPath(new URL('../../', import.meta.url));
const { COMPAT_ALL, COMPAT_TARBALLS } = process.env;

const setups = SETUPS.filter(({ isHeavy }) => COMPAT_ALL === '1' || isHeavy !== true);

// The setups spend most of their time waiting for downloads and elections.
describe('the packed packages work with', { concurrency: 2 }, () => {
  const folder = mkdtempSync(join(tmpdir(), 'zlayer-tarballs-'));
  before(async () => {
    // Other process groups receive neither Ctrl-C nor the signal of the test runner.
    stopOnSignals(killAllCommands);
    if (COMPAT_TARBALLS === undefined) {
      await new Command(`npm run pack -- --to ${folder}`, ROOT).succeeded();
    }
  });
  after(() => rmSync(folder, { recursive: true }));

  for (const { name, packages = [], tools = [], allowedScripts = [], check } of setups) {
    test(name, async (t) => {
      const project = new Project(t, COMPAT_TARBALLS ?? folder);
      await project.run('npm init -y');
      if (allowedScripts.length > 0) {
        const allowScripts = Object.fromEntries(allowedScripts.map((tool) => [tool, true]));
        project.write('package.json', JSON.stringify({ ...JSON.parse(project.read('package.json')), allowScripts }));
      }
      if (packages.length + tools.length > 0) {
        const flags = allowedScripts.length === 0 ? '--ignore-scripts' : '';
        await project.run(`npm install ${flags} ${project.pathsOf(packages)} ${tools.join(' ')}`);
      }
      await check(project);
    });
  }
});
