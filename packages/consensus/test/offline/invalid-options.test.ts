/** The offline functions reject invalid options before they read anything. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  type BackedUpNode,
  type BackupOptions,
  backUpNode,
  compareStorages,
  inspectBackup,
  inspectStorage,
  recoverQuorum,
  restoreBackup,
  setAddress,
  verifyStorage,
} from '../../src/offline/index.ts';

const NO_TEXTS = [undefined, null, '', 5, {}];
const NO_FLAGS = ['yes', 1, null];
const NO_COUNTS = ['5', 2.5, -1, Number.NaN, null];
const NO_IDS = [undefined, null, 0, '1', 1.5];
const NO_FUNCTIONS = ['log', null, {}];

const EVERYWHERE = { signal: [{}, null], onProgress: NO_FUNCTIONS, directroy: ['/tmp'] };

function backUpSomeNode(options: BackupOptions): Promise<unknown> {
  // Safe: the options and the file are checked before the node is used.
  return backUpNode({} as BackedUpNode, options);
}

/** For each function: valid options, and invalid values for each of them. */
const CASES: readonly (readonly [
  run: (options: never) => Promise<unknown>,
  right: object,
  wrong: Readonly<Record<string, readonly unknown[]>>,
])[] = [
  [
    inspectStorage,
    { directory: '/nowhere' },
    { directory: NO_TEXTS, fromIndex: NO_COUNTS, toIndex: NO_COUNTS, limit: NO_COUNTS },
  ],
  [verifyStorage, { directory: '/nowhere' }, { directory: NO_TEXTS }],
  [backUpSomeNode, { file: '/nowhere/backup' }, { file: NO_TEXTS, directory: ['/nowhere'], minIndex: [0] }],
  [inspectBackup, { file: '/nowhere' }, { file: NO_TEXTS }],
  [
    restoreBackup,
    { file: '/nowhere', directory: '/nowhere', nodeId: 1, address: 'n1:1' },
    {
      file: NO_TEXTS,
      directory: NO_TEXTS,
      nodeId: NO_IDS,
      address: [...NO_TEXTS, 'a b'],
      clusterName: [null, '', 5],
      dryRun: [true],
      toIndex: [5],
    },
  ],
  [compareStorages, { directories: ['/nowhere'] }, { directories: [undefined, '/nowhere', [5], null] }],
  [
    recoverQuorum,
    { directory: '/nowhere', nodeId: 1 },
    {
      directory: NO_TEXTS,
      nodeId: NO_IDS,
      address: [null, '', 5],
      skipEntry: NO_COUNTS,
      confirm: NO_FUNCTIONS,
      dryRun: NO_FLAGS,
    },
  ],
  [
    setAddress,
    { directory: '/nowhere', member: 1, address: 'n1:1' },
    { directory: NO_TEXTS, member: NO_IDS, address: NO_TEXTS },
  ],
];

for (const [call, right, wrong] of CASES) {
  test(`${call.name} rejects each invalid option with a TypeError or RangeError`, async () => {
    // The cast bypasses the type checker, as a JavaScript caller would.
    const run = call as (options: unknown) => Promise<unknown>;
    await assert.rejects(run(right), { code: 'STORAGE' });
    for (const options of [undefined, null, '/nowhere', []]) {
      await assert.rejects(run(options), /takes an options object/);
    }
    for (const [option, values] of Object.entries({ ...EVERYWHERE, ...wrong })) {
      for (const value of values) {
        const rejected = run({ ...right, [option]: value });
        await assert.rejects(
          rejected,
          (error) => error instanceof TypeError || error instanceof RangeError,
          `${option}: ${String(value)}`,
        );
      }
    }
  });
}
