/** A commit that LMDB's free list fails is repeated. The failure is injected: a real one depends on the layout of the file. */
import assert from 'node:assert/strict';
import { EventEmitter } from 'node:events';
import { type TestContext, test } from 'node:test';
import type { RootDatabase } from 'lmdb';
import { MemHub } from '../../../consensus/src/adapters/network/memory/index.ts';
import { openDurableStorage } from '../../../consensus/src/adapters/storage/data-directory.ts';
import { ConsensusNodeBuilder } from '../../../consensus/src/node/consensus-node-builder.ts';
import { LmdbStateMachine } from '../../src/index.ts';
import { entry, makeDirectory, openMachine, stateOf, untilOnDisk } from './state-kit.ts';

const [BAD_TXN, BAD_VALSIZE, NOT_FOUND, NO_SPACE] = [-30782, -30781, -30798, 28];

/**
 * Returns a function that fails the next batches of the database that was opened last. The package `lmdb` creates a class
 * for each database, which can be reached only through its base class.
 */
function watchDatabases(context: TestContext): (codes: number[]) => string[] {
  let root: RootDatabase;
  const init = Reflect.get(EventEmitter, 'init');
  context.mock.method(
    EventEmitter as unknown as { init: typeof init },
    'init',
    function (this: object, options: unknown) {
      root = 'batch' in this ? (this as RootDatabase) : root;
      init.call(this, options);
    },
  );
  return (codes) => {
    const commits: string[] = [];
    const [batch, put] = [root.batch.bind(root), root.put.bind(root)];
    let isInBatch = false;
    context.mock.method(root, 'put', (...call: Parameters<typeof put>) => {
      commits.push(...(isInBatch ? [] : ['position']));
      return put(...call);
    });
    context.mock.method(root, 'batch', (queue: () => void) => {
      const code = codes.shift();
      commits.push(code === undefined ? 'batch' : 'failure');
      if (code !== undefined) {
        return Promise.reject({ commitError: Promise.reject(Object.assign(new Error('failed'), { code })) });
      }
      isInBatch = true;
      const done = batch(queue);
      isInBatch = false;
      return done;
    });
    return commits;
  };
}

test('repeats a commit up to three times, each after one that changes nothing', async (context) => {
  const [fail, directory] = [watchDatabases(context), makeDirectory(context)];
  const machine = await openMachine(context, directory);
  const commits = fail([BAD_TXN, BAD_VALSIZE, NOT_FOUND]);
  await machine.apply([entry(1, { set: { a: 1 } })]);
  await machine.close();
  assert.deepEqual(commits, ['failure', 'position', 'failure', 'position', 'failure', 'position', 'batch']);
  assert.deepEqual(stateOf(await openMachine(context, directory)), { a: 1 });
});

for (const codes of [[BAD_TXN, BAD_TXN, BAD_TXN, BAD_TXN], [NO_SPACE]]) {
  test(`fails after the codes ${codes}, and keeps the earlier state and its position`, async (context) => {
    const [fail, directory] = [watchDatabases(context), makeDirectory(context)];
    const machine = await openMachine(context, directory);
    await machine.apply([entry(1, { set: { a: 1 } })]);
    await untilOnDisk(machine);
    const commits = fail([...codes]);
    await machine.apply([entry(2, { set: { a: 2 } })]);
    await assert.rejects(machine.close(), { code: 'STORAGE' });
    assert.equal(commits.length, 2 * codes.length - 1);
    const reopened = await openMachine(context, directory);
    assert.deepEqual([stateOf(reopened), reopened.applied().lastApplied.index], [{ a: 1 }, 1]);
  });
}

test('a node logs each repetition, and continues', async (context) => {
  const fail = watchDatabases(context);
  const storage = await openDurableStorage({ directory: makeDirectory(context) });
  const machine = new LmdbStateMachine<number, number>({
    directory: storage.stateDirectory,
    apply: (_rows, value) => value,
  });
  const warnings: string[] = [];
  const logger = { debug() {}, info() {}, warn: (_: unknown, message: string) => warnings.push(message), error() {} };
  await using node = await new ConsensusNodeBuilder<number, number>(1, 'a:1')
    .withLogger(logger)
    .buildWith(storage, machine, new MemHub().network('a:1'));
  await node.bootstrapIfNeeded({ peers: [node.address] });
  fail([BAD_TXN, BAD_TXN]);
  await node.propose(1);
  await machine.flush();
  assert.equal(await node.propose(2), 2);
  assert.equal(warnings.filter((message) => message.includes('is repeated')).length, 2);
});
