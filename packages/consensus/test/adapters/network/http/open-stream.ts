/** A client that sends any method and body, for the access matrices. */
import type { TestContext } from 'node:test';
import { neverAborted, RecordingEvents } from '../../../../../testing/src/conformance/network/fixture.ts';
import { RecordingHandler } from '../../../../../testing/src/conformance/network/recording-handler.ts';
import { HttpNetwork } from '../../../../src/adapters/network/http/index.ts';
import { clientId } from '../../../../src/base/ports/network.ts';

/** Returns a function that calls a method. Without a body no handler runs: an allowed call fails with `PROTOCOL`. */
export async function openStream(
  t: TestContext,
  addr: string,
  options: { readonly authToken?: string },
  nodeId = 1,
): Promise<(method: string, body?: Uint8Array) => Promise<string>> {
  const network = new HttpNetwork(options);
  t.after(() => network.close());
  await network.open(new RecordingHandler(clientId(0.5)));
  const { instanceId, clusterId } = await network.handshake(addr, { signal: neverAborted() });
  await network.open(new RecordingHandler(clientId(0.5), { clusterId }));
  const connection = network.connect({ nodeId, addr, instanceId }, new RecordingEvents());
  return async (method: string, body: Uint8Array = new Uint8Array(0)): Promise<string> => {
    const request = { method, body, timeoutMs: 60_000, isUrgent: true };
    const response = await connection.request(request, { signal: neverAborted() });
    return response.type === 'failed' ? response.error.code : 'OK';
  };
}
