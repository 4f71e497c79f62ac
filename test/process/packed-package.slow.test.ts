/** Installs the packed tarballs into an empty, strict project, following the README. */
import assert from 'node:assert/strict';
import { execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, globSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { createInterface } from 'node:readline';
import { after, before, describe, test } from 'node:test';
import { fileURLToPath } from 'node:url';
import manifest from '../../package.json' with { type: 'json' };
import library from '../../packages/consensus/package.json' with { type: 'json' };
import { freeAddresses } from '../../tools/shared/free-addresses.ts';
import { findCodeBlocks, findLinks, readRepositoryFile } from '../docs/markdown.ts';
import { NPM_ELSEWHERE } from '../support/npm-elsewhere.ts';

const ROOT = fileURLToPath(new URL('../../', import.meta.url));
const TSC = join(ROOT, 'node_modules/typescript/bin/tsc');
const LIBRARY = 'zlayer-consensus';
const PROGRAM = 'visits.mts';
const IDS = [1, 2, 3];
const DEADLINE_MS = 180_000;

const readme = readRepositoryFile('README.md');

describe('the packed package', { timeout: DEADLINE_MS }, () => {
  const folder = mkdtempSync(join(tmpdir(), 'packed-'));
  const run = (command: string, args: readonly string[], cwd = folder): string =>
    execFileSync(command, args, { cwd, encoding: 'utf8', stdio: ['ignore', 'pipe', 'pipe'], env: NPM_ELSEWHERE });

  before(async () => {
    const [, packages = ''] = /npm pack (-w [-\w ]+)/.exec(readme.replaceAll('\n', ' ')) ?? [];
    run('npm', ['pack', '--silent', '--pack-destination', folder, ...packages.trim().split(' ')], ROOT);
    writeFileSync(join(folder, 'package.json'), '{ "type": "module", "private": true }');
    const [, tarballs = ''] = /npm install (PATH.*)/.exec(readme) ?? [];
    const types = `@types/node@${manifest.devDependencies['@types/node']}`;
    run('npm', ['install', '--no-audit', '--no-fund', ...tarballs.replaceAll('PATH/TO', '.').split(' '), types]);
    let program = findCodeBlocks(readme).find(({ language }) => language === 'ts')?.code ?? '';
    const addresses = (await freeAddresses(IDS.length)).map((address) => `'${address}'`);
    program = program.replace(/peers: .*/, `peers: [${addresses.join()}],`);
    program = program.replace(/address: .*/, `address: [${addresses.join()}][id - 1] ?? '',`);
    writeFileSync(join(folder, PROGRAM), program);
  });
  after(() => rmSync(folder, { recursive: true, force: true }));

  test("compiles with the README's program under the strictest options", () => {
    const strict = ['--strict', '--exactOptionalPropertyTypes', '--noUncheckedIndexedAccess', '--erasableSyntaxOnly'];
    const asReadmeSays = ['--module', 'nodenext', '--types', 'node', '--target', 'esnext'];
    const entryPoints = Object.keys(library.exports).filter((path) => path !== './package.json');
    const imports = entryPoints.map((path) => `import '${join(LIBRARY, path)}';`);
    writeFileSync(join(folder, 'entry-points.ts'), imports.join('\n'));
    run(process.execPath, [TSC, '--noEmit', ...asReadmeSays, ...strict, PROGRAM, 'entry-points.ts']);
  });

  test("runs the README's program, which keeps counting after all three nodes are killed and restarted", async () => {
    for (const visits of [IDS, IDS.map((id) => id + IDS.length)]) {
      const nodes = await Promise.all(IDS.map((id) => firstLineThenWait(folder, [PROGRAM, `${id}`])));
      for (const { kill } of nodes) {
        await kill();
      }
      assert.deepEqual(
        nodes.map(({ line }) => line).toSorted(),
        visits.map((count) => `visits of /home: ${count}`),
      );
    }
  });

  test('has no broken links in its documents', () => {
    const installed = join(folder, 'node_modules', LIBRARY);
    const broken = globSync(['*.md', 'docs/**/*.md'], { cwd: installed }).flatMap((path) => {
      const links = findLinks(readFileSync(join(installed, path), 'utf8')).filter((link) => !/^(#|https?:)/.test(link));
      const targets = links.map((link) => join(dirname(path), link.replace(/#.*/, '')));
      return targets.filter((target) => !existsSync(join(installed, target))).map((target) => `${path} -> ${target}`);
    });
    assert.deepEqual(broken, []);
    assert.ok(existsSync(join(installed, 'docs/operations/running.md')));
  });

  test('works with zlayer-consensus-cli, installed as its README says', () => {
    const [, tarballs = ''] = /npm install (PATH.*)/.exec(readRepositoryFile('packages/cli/README.md')) ?? [];
    run('npm', ['pack', '--silent', '--pack-destination', folder, '-w', 'zlayer-consensus-cli'], ROOT);
    run('npm', ['install', '--no-audit', '--no-fund', ...tarballs.replaceAll('PATH/TO', '.').split(' ')]);
    assert.match(run('npx', ['--no', 'zlayer-consensus', 'help']), /inspect/);
    assert.equal(existsSync(join(folder, 'node_modules/zlayer-consensus-lmdb')), false);
  });

  test('works with zlayer-sqlite, whose Express example keeps its rows after kill -9', async () => {
    const sqliteReadme = readRepositoryFile('packages/sqlite/README.md');
    run('npm', ['pack', '--silent', '--pack-destination', folder, '-w', 'zlayer-sqlite'], ROOT);
    const [, tarballs = ''] = /npm install (PATH.*)/.exec(sqliteReadme) ?? [];
    run('npm', ['install', '--no-audit', '--no-fund', ...tarballs.replaceAll('PATH/TO', '.').split(' '), 'express@5']);
    const home = mkdtempSync(join(folder, 'notes-'));
    const program = findCodeBlocks(readRepositoryFile('docs/guide/sqlite.md')).find(
      ({ language }) => language === 'js',
    );
    writeFileSync(join(home, 'app.mjs'), program?.code ?? '');
    const [peer, server = ''] = await freeAddresses(2);
    const env = { ...process.env, ID: '1', PEERS: peer, PORT: server.split(':')[1] };
    const startAndAsk = async (request: RequestInit): Promise<unknown> => {
      const { line, kill } = await firstLineThenWait(home, ['app.mjs'], env);
      try {
        assert.equal(line, 'ready');
        return await (await fetch(`http://${server}/notes`, request)).json();
      } finally {
        await kill();
      }
    };
    const headers = { 'content-type': 'application/json' };
    assert.deepEqual(await startAndAsk({ method: 'POST', headers, body: '{ "text": "a" }' }), { id: 1 });
    assert.deepEqual(await startAndAsk({}), [{ id: 1, text: 'a' }]);
    run(process.execPath, ['node_modules/.bin/zlayer-sqlite', 'check', join(home, 'data/1')]);
  });
});

/** Runs a program until it is killed. */
async function firstLineThenWait(
  cwd: string,
  args: readonly string[],
  env = process.env,
): Promise<{ line: string; kill: () => Promise<unknown> }> {
  const child = spawn(process.execPath, args, { cwd, env, stdio: ['ignore', 'pipe', 'pipe'] });
  let said = '';
  child.stderr.on('data', (chunk: Buffer) => {
    said += chunk.toString();
  });
  const ended = once(child, 'exit');
  const [line] = (await Promise.race([
    once(createInterface({ input: child.stdout }), 'line'),
    ended.then(() => [`it ended: ${said}`]),
  ])) as [string];
  return {
    line,
    kill: () => {
      child.kill('SIGKILL');
      return ended;
    },
  };
}
