import assert from 'node:assert/strict';
import { join } from 'node:path';
import { test } from 'node:test';
import { msgpackCodec } from 'zlayer-consensus';
import { normalEntry } from 'zlayer-consensus/ports';
import { LmdbStateMachine } from 'zlayer-consensus-lmdb';
import { temporaryDirectory } from '../../../../test/support/temporary-directory.ts';
import { Driven } from '../../../consensus/test/support/driven.ts';
import { diskStateMachine } from '../../src/state-machine/disk-state-machine.ts';

const IDENTITY = { nodeId: 1, clusterName: 'test', instanceId: 'store', clusterId: null };

test('rejects an unknown table layout in a snapshot and at startup, before applying anything', async () => {
  const root = temporaryDirectory();
  const directory = join(root, 'earlier');
  const earlier = new Driven(
    new LmdbStateMachine<unknown, void>({
      directory,
      apply: (tables) => tables.table('counters').put('', [2, -1, -1, 0]),
    }),
  );
  await earlier.open(IDENTITY);
  await earlier.apply([normalEntry({ term: 1, index: 1 }, 0, msgpackCodec().encodeRequest(null))]);
  const rejection = { code: 'STORAGE', message: /another release/ };

  const snapshot = await earlier.snapshot();
  const meta = { ...snapshot.applied, id: 'earlier', lastLogId: snapshot.applied.lastApplied };
  const joining = diskStateMachine({ directory: join(root, 'joining') });
  await joining.open(IDENTITY);
  await assert.rejects(joining.restore(meta, snapshot.codecId, snapshot.chunks()), rejection);
  await Promise.all([joining.close(), earlier.close()]);

  const upgraded = diskStateMachine({ directory });
  await assert.rejects(upgraded.open(IDENTITY), rejection);
  await upgraded.close();
});
