import assert from 'node:assert/strict';
import { test } from 'node:test';
import { RecordingEvents } from '../../../../../testing/src/conformance/network/fixture.ts';
import { RecordingHandler } from '../../../../../testing/src/conformance/network/recording-handler.ts';
import { HttpNetwork } from '../../../../src/adapters/network/http/http-network.ts';
import { withTuning } from '../../../../src/base/tuning.ts';
import { decodeRequest, encodeReply } from '../../../../src/codec/rpc/methods.ts';
import { logId } from '../../../../src/core/ids.ts';
import type { Input } from '../../../../src/core/input.ts';
import { NO_MEMBERSHIP } from '../../../../src/core/membership/membership.ts';
import type { Message } from '../../../../src/core/message.ts';
import { SnapshotInbox } from '../../../../src/engine/snapshot/snapshot-inbox.ts';
import { SnapshotSender } from '../../../../src/engine/snapshot/snapshot-sender.ts';
import { fakeEnvironment } from '../../../support/fake-environment.ts';
import { FakeSnapshotStore } from '../../../support/fake-stores.ts';
import { FakeTime } from '../../../support/fake-time.ts';
import { serve } from './http-fixture.ts';
import { startTcpProxy } from './proxies.ts';

const KIB = 1024;
const INSTALLED: Message = { type: 'snapshot-response', term: 3, epoch: 9, matchIndex: 20 };

test('a snapshot transfer resumes at its offset after each broken connection', async (t) => {
  const time = new FakeTime({ immediates: 'real' });
  const bytes = Uint8Array.from({ length: 1500 * KIB }, (_, offset) => offset * 31 + (offset >> 8));
  const snapshots = new FakeSnapshotStore();
  await snapshots.open();
  const meta = { id: 's', lastLogId: logId(2, 20), lastTimeMs: 0, membership: NO_MEMBERSHIP };
  const writer = await snapshots.create(meta, 'x');
  await writer.write(bytes);
  await writer.publish();

  const received: Uint8Array[] = [];
  const receivedBytes = (): number => received.reduce((sum, { byteLength }) => sum + byteLength, 0);
  let cuts = 0;
  const inbox = new SnapshotInbox({
    timers: time,
    receive: async () => ({
      accept: true,
      sink: {
        offsetBytes: receivedBytes(),
        async write(chunk): Promise<void> {
          received.push(chunk);
          if (cuts === 3 || receivedBytes() < (cuts + 1) * 300 * KIB) {
            return;
          }
          cuts += 1;
          proxy.cut();
        },
        finish: async () => INSTALLED,
        abort: async () => undefined,
      },
    }),
  });
  const handler = new RecordingHandler(2);
  handler.onRequest = ({ from, request, respond, fail }) => {
    assert.ok(request.method === 'snapshot');
    inbox
      .take(from, decodeRequest('snapshot', request.body), request.timeoutMs)
      .then((result) => respond(encodeReply('snapshot', { result, leader: null })), fail);
  };
  const served = await serve(handler, { clock: time, timers: time });
  const proxy = await startTcpProxy(served.addr);
  const network = new HttpNetwork(withTuning({ clock: time, timers: time, backoffMinMs: 1 }));
  t.after(async () => {
    await network.close();
    await proxy.close();
    await served.close();
  });
  await network.open(new RecordingHandler(1));
  const peer = { nodeId: 2, addr: proxy.addr, instanceId: 'instance-2' };
  const connection = network.connect(peer, new RecordingEvents());

  const posted: Input[] = [];
  const sender = new SnapshotSender(
    fakeEnvironment(time, {
      config: { snapshotTimeoutMs: 60_000, snapshotChunkBytes: 64 * KIB, heartbeatIntervalMs: 50 },
    }),
    {
      snapshotStore: snapshots,
      connection: () => connection,
      snapshotIndex: () => 0,
      changedIndex: () => 0,
      isFenced: () => false,
      rebuild: async () => assert.fail('there is one'),
      post: (input) => posted.push(input),
      onFailed: (_peer, error) => assert.fail(String(error)),
    },
  );
  sender.send(2, 3, 9);
  while (posted.length === 0) {
    await new Promise((resolve) => setImmediate(resolve));
    time.tick(1);
  }
  assert.deepEqual(posted, [{ type: 'message', from: 2, message: INSTALLED, replyId: 0 }]);
  assert.deepEqual([cuts, Buffer.compare(Buffer.concat(received), bytes)], [3, 0]);
});
