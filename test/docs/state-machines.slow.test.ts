import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { describe, test } from 'node:test';
import { fileURLToPath, pathToFileURL } from 'node:url';
import { startTestCluster } from '../../packages/testing/src/index.ts';
import { freeAddresses } from '../support/free-addresses.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { findCodeBlocks, readRepositoryFile } from './markdown.ts';

const ROOT = fileURLToPath(new URL('../../', import.meta.url));

const codeIn = (page: string, wanted: string) =>
  findCodeBlocks(readRepositoryFile(`docs/${page}.md`)).flatMap(({ language, code }) =>
    language === wanted ? code : [],
  );

describe('docs/guide/state-machines.md', () => {
  test('shows the actual output of its first program', async () => {
    const [address = ''] = await freeAddresses(1);
    const program = codeIn('guide/state-machines', 'ts')[0]?.replaceAll('127.0.0.1:9000', address) ?? '';
    const options = ['--conditions=zlayer-source', '--input-type=module-typescript', '--eval', program];
    const printed = execFileSync(process.execPath, options, { cwd: ROOT, encoding: 'utf8', stdio: 'pipe' });
    assert.deepEqual([printed], codeIn('guide/state-machines', 'text'));
  });

  test('shows an apply that returns the original result to a retried request for a day', async () => {
    const { initialState, apply } = await moduleWith('guide/state-machines', 'REMEMBERED_MS');
    const cluster = await startTestCluster<{ responses: Map<string, object> }, object, number>({
      initialState,
      apply,
      config: { snapshotLogsSinceLast: 2 },
    });
    const order = async (id: string) => cluster.run((await cluster.leader()).propose({ id, item: 'tea' }));
    assert.equal(await order('a'), 1);
    assert.equal(await order('b'), 2);
    const { nodeId } = await cluster.leader();
    cluster.crash(nodeId);
    assert.equal(await order('a'), 1);
    await cluster.restart(nodeId);
    await cluster.advance(25 * 60 * 60_000);
    assert.equal(await order('c'), 3);
    const { responses } = await cluster.agreedState();
    assert.deepEqual([...responses.keys()], ['c']);
  });
});

describe('docs/reference/releases.md', () => {
  test('shows an upgraded apply that handles old requests as before, unlike a changed constant', async () => {
    const release2 = await moduleWith('reference/releases', 'Since release 2');
    const holdFor = (holdMs: number) => (rooms: Map<string, object>, request: object, context: { timeMs: number }) =>
      release2.apply(rooms, { ...request, forMs: holdMs }, context);
    const release1 = holdFor(600_000);

    for (const { next, isSame } of [
      { next: release2.apply, isSame: true },
      { next: holdFor(300_000), isSame: false },
    ]) {
      let apply = release1;
      const cluster = await startTestCluster({
        initialState: () => new Map<string, object>(),
        apply: (rooms, request: object, context) => apply(rooms, request, context),
      });
      const leader = await cluster.leader();
      await cluster.run(leader.propose({ room: 'blue', by: 'Ada' }));
      const upgraded = leader.nodeId === 1 ? 2 : 1;
      cluster.crash(upgraded);
      apply = next;
      await cluster.restart(upgraded);
      if (isSame) {
        assert.equal((await cluster.agreedState()).size, 1);
      } else {
        await assert.rejects(cluster.agreedState(), /differ/);
      }
    }
  });
});

/** Imports the code block that contains the given text. */
async function moduleWith(page: string, text: string) {
  const directory = temporaryDirectory();
  const file = join(directory, 'block.ts');
  await writeFile(file, codeIn(page, 'ts').find((code) => code.includes(text)) ?? '');
  return import(pathToFileURL(file).href);
}
