/** The randomness of an entry depends on a secret of the cluster. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { inspect } from 'node:util';
import { appBuilder, seededRandom } from 'zlayer-consensus/app';
import { MemStateMachine } from 'zlayer-consensus/storage/memory';
import { startTestCluster } from 'zlayer-consensus-testing';
import { entryRandom } from '../../src/base/entry-random.ts';
import { logIdWithSecret, secretOf } from '../../src/base/entry-secret.ts';
import type { ApplyContext } from '../../src/base/ports/apply-function.ts';
import { runAtEntry } from '../../src/base/system/entry-globals.ts';

interface Draw {
  readonly at: ApplyContext;
  readonly values: readonly unknown[];
}

const valuesOf = (at: ApplyContext, mathRandom = entryRandom(at)) => [seededRandom(at).uuid(), mathRandom()];

function draw(draws: Draw[], { logId, timeMs, version, nonce }: ApplyContext): undefined {
  const at = { logId, timeMs, version, nonce };
  draws.push({ at: structuredClone(at), values: valuesOf(at, Math.random) });
}

const { command, define } = appBuilder((): Draw[] => []);
const commands = {
  draw: command({ run: (draws, _input, context) => draw(draws, context) }),
  isSame: command({ run: (_draws, _input, context) => context.uuid() === seededRandom(context).uuid() }),
};
const app = define({ commands, versions: { min: 1, max: 2 }, migrations: { 2: draw } });

test('the values of commands and migrations do not follow from their context, and survive a snapshot', async () => {
  const cluster = await startTestCluster({ app });
  await cluster.run(cluster.node(1).commands.draw());
  await cluster.run(cluster.node(2).raft.trigger().snapshot());
  cluster.crash(2);
  await cluster.restart(2);
  await cluster.run(cluster.node(2).commands.draw());
  const draws = await cluster.agreedState();
  assert.equal(draws.length, 3);
  assert.equal(new Set(draws.flatMap(({ at, values }) => [...values, ...valuesOf(at)])).size, 12);
  assert.equal((await cluster.run(cluster.node(1).commands.isSame())).value, true);
});

test('the test kit repeats them for one seed', async () => {
  const drawsOf = async (seed: number) => {
    const cluster = await startTestCluster({ app, seed });
    await cluster.run(cluster.node(1).commands.draw());
    return await cluster.agreedState();
  };
  assert.deepEqual(await drawsOf(1), await drawsOf(1));
});

test('the trial of a migration has the secret', async (t) => {
  const tryMigration = t.mock.method(MemStateMachine.prototype, 'tryMigration');
  await startTestCluster({ app });
  const secrets = tryMigration.mock.calls.map(({ arguments: [, context] }) => secretOf(context));
  assert.deepEqual([new Set(secrets).size, typeof secrets[0]], [1, 'string']);
});

const PUBLIC: ApplyContext = { logId: { term: 1, index: 2 }, timeMs: 3, version: 1, nonce: 4 };
const AT: ApplyContext = { ...PUBLIC, logId: logIdWithSecret(1, 2, 'swordfish') };

test('the values are the same in every release', () => {
  assert.deepEqual(
    [valuesOf(PUBLIC), valuesOf(AT)],
    [
      ['0d8b06ce-e177-4675-85e2-545cd0c5ba3b', 0.4201262416524667],
      ['56136465-869b-461e-8476-272fd4c5b0e8', 0.022651962830158356],
    ],
  );
});

test('a context stays plain data that does not show the secret', () => {
  assert.deepEqual(AT, PUBLIC);
  assert.doesNotMatch(inspect(AT, { showHidden: true }), /swordfish/);
});

test('a context from the state gives the same values, whether or not a snapshot has copied it', () => {
  const uuidOf = (kept: ApplyContext): string => runAtEntry(AT, () => seededRandom(kept).uuid());
  assert.equal(uuidOf(structuredClone(AT)), uuidOf(AT));
});
