import assert from 'node:assert/strict';
import { test } from 'node:test';
import { NodeProcess } from '../../../test/support/node-process.ts';
import { ReplicaFile } from '../src/file/replica-file.ts';
import { OtherProcess } from './support/other-process.ts';
import { openReplica, readTexts } from './support/replica.ts';

test('a killed node retains every reported write while another process has the file open', async (t) => {
  const { file, path } = openReplica(t);
  file.close();
  const other = new OtherProcess(t, path);
  for (let round = 1; round <= 4; round += 1) {
    const node = new NodeProcess(t, [new URL('support/appending-process.ts', import.meta.url), path]);
    let acknowledged = 0;
    for (let messageCount = 0; messageCount < round * 17; messageCount += 1) {
      acknowledged = await node.nextMessage<number>();
    }
    await node.kill();
    const counts = 'SELECT count(*), min(text = id) FROM item';
    const { values } = await other.run(counts);
    assert.ok(Number(values[0]) >= acknowledged && values[1] === 1, `${values} of ${acknowledged}`);
    const restarted = ReplicaFile.open(path);
    assert.deepEqual(readTexts(restarted).length, values[0]);
    assert.deepEqual({ ...restarted.reader.prepare('PRAGMA integrity_check').get() }, { integrity_check: 'ok' });
    restarted.close();
  }
});
