/**
 * Records declared tables while the fill of an index is unfinished. The first release of the application stores the item
 * a. The second then runs twice, each time for one step of the fill and one more item. The killed node has the state
 * from before the last run, and so must replay a step and the item c.
 */
import assert from 'node:assert/strict';
import { readdirSync } from 'node:fs';
import { join } from 'node:path';
import { mock } from 'node:test';
import { createNode, startNode } from 'zlayer-consensus';
import { NodeHandle } from '../../packages/consensus/src/node/handles/node-handle.ts';
import { isStep } from '../../packages/lmdb/src/tables/steps.ts';
import { eventually } from '../../tools/chaos/support/failure.ts';
import { operationsOf, type Settings } from './products.ts';
import { copyData } from './releases.ts';
import { itemsInTables } from './tables-app.ts';

/** Resolves when the second release has taken one step. Its next step never reaches the log. */
async function startForOneStep(settings: Settings) {
  const { propose } = NodeHandle.prototype;
  let stepCount = 0;
  const holding = mock.method(
    NodeHandle.prototype,
    'propose',
    function (this: NodeHandle, ...args: Parameters<typeof propose>) {
      stepCount += isStep(args[0]) ? 1 : 0;
      const isHeld = isStep(args[0]) && stepCount > 1;
      return isHeld ? new Promise(() => undefined) : propose.apply(this, args);
    },
  );
  // `startNode` would wait for the end of the fill.
  const node = await createNode({ ...settings, app: itemsInTables(2) });
  try {
    await eventually(() => assert.equal(stepCount, 2, 'the fill needs too few steps'), 60_000, 10);
  } catch (error) {
    await node.shutdown();
    throw error;
  } finally {
    holding.mock.restore();
  }
  return node;
}

/** Leaves the node stopped, with its backup and the copy `killed`. */
export async function recordTables(settings: Settings, killed: string): Promise<void> {
  const state = join(settings.directory, 'state');
  const first = await startNode({ ...settings, app: itemsInTables(1) });
  await first.commands.add('a');
  await first.shutdown();
  const second = await startForOneStep(settings);
  await second.commands.add('b');
  await second.shutdown();
  copyData(state, join(killed, 'state'));
  const third = await startForOneStep(settings);
  await third.commands.add('c');
  for (const name of readdirSync(settings.directory).filter((each) => each !== 'state')) {
    copyData(join(settings.directory, name), join(killed, name));
  }
  await operationsOf(third, settings).backUp();
  await third.shutdown();
}
