/** Follows the ledger through the pages of the guide, and runs the program in the README of its package. */
import assert from 'node:assert/strict';
import { join } from 'node:path';
import { test } from 'node:test';
import { ROOT } from '../../tools/package/workspaces.ts';
import { withDiff } from '../compat/tutorial.ts';
import { freeAddresses } from '../support/free-addresses.ts';
import { problemsOf } from './compile.ts';
import { createProject, FROM_SOURCE, LedgerReader } from './ledger-reader.ts';
import { type CodeBlock, findCodeBlocks, findSections, readRepositoryFile } from './markdown.ts';

const ACCESS = '--url 127.0.0.1:9001 --token-file token.key';

/** The pages start many processes, one after another. */
const LONG = { timeout: 900_000 };

/** Deploys the first step of "Keeping a rollback possible", rolls it back, and then takes both steps. */
const ROLLBACK_TEST = `
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { startTestCluster } from 'zlayer-consensus-testing';
import { app } from './app.ts';
import { app as deployed } from './deployed-app.ts';
import { app as trial } from './trial-app.ts';

test('only the last deployment lets a transfer overdraw an account', async () => {
  await using cluster = await startTestCluster({ app: deployed });
  for (const id of ['ada', 'bob']) await cluster.run(cluster.node(1).commands.open({ id, email: id + '@example.com' }));
  const outcomes: boolean[] = [];
  const overdraw = async () => {
    const input = { from: 'ada', to: 'bob', cents: 50, reference: 'rent' };
    outcomes.push((await cluster.run(cluster.node(1).commands.transfer(input))).ok);
  };
  await cluster.upgrade({ app: trial });
  await overdraw();
  await cluster.upgrade({ app: deployed });
  await cluster.upgrade({ app: trial });
  const upgraded = await cluster.upgrade({ app });
  await overdraw();
  await overdraw();
  assert.deepEqual(outcomes, [false, true, false]);
  await upgraded.agreedState();
});
`;

/** Leaves out the fragments in JavaScript, and the commands for other machines, which other tests check. */
function blocksOf(page: string): readonly CodeBlock[] {
  return findCodeBlocks(readRepositoryFile(`docs/guide/${page}.md`)).filter(
    ({ language, code }) => language !== 'js' && !code.includes('10.0.0.1'),
  );
}

function typeProblems({ project, calls }: LedgerReader): readonly string[] {
  const programs = ['app', 'deployed-app', 'trial-app', 'server', 'environment', 'local-cluster', 'client'];
  const names = [...programs, 'app.test', 'bills.test'].map((name) => `${name}.ts`);
  const files = new Map(names.map((name) => [join(ROOT, name), project.read(name)]));
  files.set(join(ROOT, 'calls.ts'), ["import { node } from './server.ts';", ...calls].join('\n'));
  return problemsOf(files, { isolatedDeclarations: false, declaration: false });
}

async function deploySecondRelease(reader: LedgerReader): Promise<void> {
  const blocks = blocksOf('deploying');
  const edits = blocks.flatMap(({ language, code }) => (language === 'diff' ? code : []));
  reader.project.write('trial-app.ts', edits.slice(0, 2).reduce(withDiff, reader.project.read('app.ts')));
  reader.project.write('rollback.test.ts', ROLLBACK_TEST);
  const afterStart = blocks.findIndex(({ code }) => code === 'npm start\n') + 1;
  await reader.follow(blocks.slice(0, afterStart));
  await reader.nodes.printed(/activated request version 2/);
  await reader.follow(blocks.slice(afterStart));
  const found = await reader.run(`npx --no zlayer-consensus query search '"rent"' ${ACCESS}`);
  assert.equal(JSON.parse(found).length, 4);
}

async function restoreBackup(reader: LedgerReader): Promise<void> {
  const sections = findSections(readRepositoryFile('docs/operations/running.md'), 3);
  await reader.follow(findCodeBlocks(sections.find(({ heading }) => heading === 'Trying a restore')?.text ?? ''));
  await reader.follow(blocksOf('clients').slice(0, 1));
  assert.match(await reader.run('node client.ts'), /value: 140.*cents: 140/s);
  // The copy lacks that deposit.
  const copied = await reader.run(`npx --no zlayer-consensus rows accounts ${ACCESS.replace('9001', '9000')}`);
  assert.match(copied, /"cents":40,.*"id":"ada"/);
}

test('the guide takes the ledger through a failover, a reminder, a second release and a restore', LONG, async (t) => {
  const [creation, listing, ...steps] = blocksOf('tables');
  assert.match(creation?.code ?? '', /^npm run create -- \.\.\/ledger --tables$/m);
  assert.equal(listing?.code, readRepositoryFile('examples/ledger/app.ts'));
  const reader = await LedgerReader.create(t);
  await reader.follow([...steps, ...['applications', 'timers-and-effects', 'testing'].flatMap(blocksOf)]);
  await deploySecondRelease(reader);
  const tests = reader.project.start('node --test app.test.ts bills.test.ts rollback.test.ts', FROM_SOURCE);
  await restoreBackup(reader);
  assert.match(await tests.succeeded(), /pass 4/);
  assert.deepEqual(typeProblems(reader), []);
});

test('the program in the README of zlayer-consensus-lmdb prints what it shows', async (t) => {
  const [, program, output] = findCodeBlocks(readRepositoryFile('packages/lmdb/README.md'));
  const [address = ''] = await freeAddresses(1);
  const project = createProject(t);
  project.write('stock.mts', program?.code.replace('127.0.0.1:9001', address) ?? '');
  assert.ok((await project.run('node stock.mts', FROM_SOURCE)).includes(output?.code ?? assert.fail()));
});
