/** Runs programs of the README and of the guide from the sources, as a new user would change them. */
import assert from 'node:assert/strict';
import { symlinkSync } from 'node:fs';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { ROOT } from '../../tools/package/workspaces.ts';
import { freeAddressPrefix } from '../compat/programs.ts';
import { documentedCommand, Project } from '../compat/project.ts';
import { withDiff } from '../compat/tutorial.ts';
import { freeAddresses } from '../support/free-addresses.ts';
import { findCodeBlocks, findSections, readRepositoryFile } from './markdown.ts';

const FROM_SOURCE = '--conditions=zlayer-source';
const [quickStart = '', crateQuickStart = ''] = findCodeBlocks(readRepositoryFile('README.md'))
  .filter(({ language }) => language === 'ts')
  .map(({ code }) => code);

function createProject(t: TestContext): Project {
  const project = new Project(t, '');
  symlinkSync(join(ROOT, 'node_modules'), join(project.folder, 'node_modules'));
  return project;
}

test("the crate's Quick Start writes and exits", async (t) => {
  const project = createProject(t);
  project.write('crate.mts', crateQuickStart);
  assert.match(await project.run(`node ${FROM_SOURCE} crate.mts`), /^1$/m);
});

test("the crate's API adds voters, removes the leader, answers status, and keeps a write after kill -9 and a restore", async (t) => {
  const project = createProject(t);
  const prefix = await freeAddressPrefix();
  const page = readRepositoryFile('docs/guide/coming-from-rust.md').replaceAll('127.0.0.1:900', prefix);
  const blocks = findCodeBlocks(page);
  project.write('member.mts', blocks.find(({ code }) => code.includes('removeMember'))?.code ?? '');
  const steps = blocks.flatMap(({ language, code }) => (language === 'sh' ? code : [])).join('');
  const cli = `node ${join(ROOT, 'packages/cli/src/main.ts')}`;
  const finalStatus = `${cli} status --url ${prefix}1 --token-file token`;
  project.write('steps.sh', `${steps.replaceAll('npx --no zlayer-consensus', cli)}${finalStatus}\necho done\nwait\n`);
  const shell = project.start('bash -e steps.sh', { NODE_OPTIONS: FROM_SOURCE });
  await shell.printed(/^hello$.*^hello$.*^hello$.*^done$/ms);
  assert.match(shell.output, /node [23] is the leader/);
  const members = [...shell.output.matchAll(/^ +(\d) +voter/gm)];
  assert.deepEqual(
    members.map(([, id]) => id),
    ['2', '3', '1', '2', '3'],
    shell.output,
  );
});

test('the guides to SQLite start three nodes with a token, migrate, and restore them to the time before a mistake', async (t) => {
  const project = createProject(t);
  const ports = { '800': await freeAddressPrefix(), '900': await freeAddressPrefix() };
  const blocksOf = (page: string, title: string) =>
    findCodeBlocks(findSections(readRepositoryFile(page), 2).find(({ heading }) => heading === title)?.text ?? '');
  const [program, start] = blocksOf('docs/guide/sqlite.md', 'Three nodes');
  const [diff, ...steps] = blocksOf('docs/guide/sqlite-backup.md', 'Try a restore');
  const expected = steps.pop();
  project.write('app.mjs', program?.code ?? '');
  const [migrations] = findCodeBlocks(readRepositoryFile('docs/guide/sqlite-migrations.md'));
  const migrated = project.read('app.mjs').replace(/^const migrations = .*\n/m, migrations?.code ?? '');
  project.write('edited.mjs', withDiff(migrated, diff?.code ?? ''));
  const script = [start?.code, 'cp edited.mjs app.mjs', ...steps.map(({ code }) => code)]
    .join('\n')
    .replaceAll(/\b[89]00(?=\d\b|\$)/g, (digits) => Reflect.get(ports, digits).split(':')[1])
    .replaceAll('npx --no zlayer-sqlite', `node ${join(ROOT, 'packages/sqlite/src/cli/main.ts')}`);
  project.write('steps.sh', script);
  await project.run('bash -e steps.sh > output', { NODE_OPTIONS: FROM_SOURCE });
  const output = project.read('output');
  assert.match(output, /^\{"id":2\}$/m);
  assert.ok(output.endsWith(expected?.code ?? assert.fail('the guide shows no output')), output);
});

test('the example for Drizzle migrates, writes and reads', async (t) => {
  const project = createProject(t);
  const [example] = findCodeBlocks(readRepositoryFile('docs/guide/sqlite-orms.md'));
  project.write('app.mjs', example?.code.replace('127.0.0.1:9000', (await freeAddresses(1)).join()) ?? '');
  project.write('drizzle/0000_sale.sql', 'CREATE TABLE sale (id integer PRIMARY KEY, item text NOT NULL);');
  const entries = [{ idx: 0, when: 1, tag: '0000_sale', breakpoints: true }];
  project.write('drizzle/meta/_journal.json', JSON.stringify({ entries }));
  assert.match(await project.run(`node ${FROM_SOURCE} app.mjs`), /\[ \{ id: 1, item: 'pen' \} \]/);
});

test('the quick start grows from one node to three with the options that the log names', async (t) => {
  const project = createProject(t);
  // Node 1 keeps its directory when the size changes.
  const program = quickStart.replaceAll('127.0.0.1:900', await freeAddressPrefix()).replace(/-of-\$\{size\}/, '');
  const start = (id: number, size: number) => project.start(`node ${FROM_SOURCE} visits.mts ${id} ${size}`);
  project.write('visits.mts', program);
  const alone = start(1, 1);
  await alone.printed(/value: 1/);
  await alone.kill();

  const member = start(1, 3);
  const waiting = start(2, 3);
  const options = await member.printed(/peers that are not members .* the options `(.+?)`/);
  assert.equal(await waiting.printed(/the options `(.+?)`/), options);
  await member.printed(/value: 2/);
  await Promise.all([member.kill(), waiting.kill()]);

  project.write('visits.mts', program.replace('startNode({', `startNode({ ${options},`));
  const nodes = [1, 2, 3].map((id) => start(id, 3));
  const counts = await Promise.all(nodes.map((node) => node.printed(/value: (\d)/)));
  assert.deepEqual(counts.toSorted(), ['3', '4', '5']);
  await Promise.any(nodes.map((node) => node.printed(/the voters are 1, 2, 3/)));
});

test('while a node runs, a bundle prints its refusal, and an edited program waits to take over', async (t) => {
  const project = createProject(t);
  const env = { NODE_ID: '1', PEERS: (await freeAddresses(1)).join(), CLUSTER_TOKEN: 'the-token-of-this-test' };
  project.addRecipes('options.mjs', 'watched.mjs', 'app.mjs');
  await project.run(`${documentedCommand('esbuild')} ${FROM_SOURCE}`);
  const previous = project.start(`node ${FROM_SOURCE} watched.mjs`, env);
  await previous.printed(/visits: 1/);

  const edited = project.read('options.mjs').replace('++state.visits', '(state.visits += 10)');
  project.write('options.mjs', `${edited}console.log('loaded');`);
  const next = project.start(`node ${FROM_SOURCE} watched.mjs`, env);
  await next.printed(/loaded/);
  const bundle = project.start('node dist/app.mjs', env);
  assert.equal(await bundle.exit, 1);
  assert.match(bundle.output, /^cannot start: .* is in use .* raise lockTimeoutMs/);

  process.kill(previous.pid, 'SIGTERM');
  assert.equal(await next.printed(/visits: (\d+)\n/), '11');
});
