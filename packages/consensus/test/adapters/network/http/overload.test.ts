import { test } from 'node:test';
import { assertRecovers } from '../../../../../../test/support/overload.ts';
import {
  neverAborted,
  RecordingEvents,
  URGENT_REQUEST,
} from '../../../../../testing/src/conformance/network/fixture.ts';
import { RecordingHandler } from '../../../../../testing/src/conformance/network/recording-handler.ts';
import { HttpNetwork } from '../../../../src/adapters/network/http/http-network.ts';
import { withTuning } from '../../../../src/base/tuning.ts';
import { fromRemoteFailure } from '../../../../src/codec/rpc/remote-error.ts';
import { serve } from './http-fixture.ts';

for (const side of ['client', 'server']) {
  test(`requests whose handlers await a second request recover from the ${side}'s maxPendingRequests`, async (t) => {
    const optionsOf = (own: string): object => withTuning(own === side ? { maxPendingRequests: 16 } : {});
    const handler = new RecordingHandler(2);
    const { addr, close } = await serve(handler, optionsOf('server'));
    const network = new HttpNetwork(optionsOf('client'));
    t.after(() => network.close().then(close));
    await network.open(new RecordingHandler(1), { rpcTimeoutMs: 60_000 });
    const peer = { nodeId: 2, addr, instanceId: handler.local.instanceId };
    const connection = network.connect(peer, new RecordingEvents());
    const call = async (method: string): Promise<Uint8Array> => {
      const response = await connection.request({ ...URGENT_REQUEST, method }, { signal: neverAborted() });
      if (response.type !== 'ok') {
        throw fromRemoteFailure(response.error, { peerAddr: addr, mayHaveAppended: false });
      }
      return response.body;
    };
    handler.onRequest = ({ request, respond, fail }) =>
      request.method === 'outer' ? void call('inner').then(respond, fail) : respond(request.body);
    const outer = () => call('outer');
    await assertRecovers(Array.from({ length: 64 }, outer), 'BUSY', outer);
  });
}
