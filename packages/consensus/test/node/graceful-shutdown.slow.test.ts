import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { createServer } from 'node:http';
import { createServer as createHttp2Server } from 'node:http2';
import { test } from 'node:test';
import { freeAddresses } from '../../../../test/support/free-addresses.ts';
import { assertConnectionIsDrained } from '../../../../test/support/keep-alive.ts';
import { NODE_COMMAND, NodeProcess } from '../../../../test/support/node-process.ts';
import { ConsensusClient } from '../../src/client/index.ts';
import { stopOnSignals } from '../../src/index.ts';

/** Sends itself SIGTERM during a request that it never completes. */
const STUCK_SERVICE = `
import { createServer, get } from 'node:http';
import { stopOnSignals } from '${new URL('../../src/index.ts', import.meta.url)}';

const server = createServer(() => process.kill(process.pid, 'SIGTERM'));
async function stop() {
  console.log('stopping:', stopping.aborted, 'listening:', server.listening);
  throw new Error('cannot stop');
}
const stopping = stopOnSignals(stop, { server, requestTimeoutMs: 1 });
server.listen(0, '127.0.0.1', () => get({ host: '127.0.0.1', port: server.address().port }).on('error', () => {}));
`;

test('stopOnSignals ends the process despite an endless response, and reports a failure of stop', async (t) => {
  const service = new NodeProcess(t, ['--input-type=module', '--eval', STUCK_SERVICE], { env: { NO_COLOR: '1' } });
  assert.equal(await service.nextLine(), 'stopping: true listening: false');
  await assert.rejects(
    service.nextLine(),
    /SIGTERM[\s\S]*waiting for 1 request in flight.*event stream[\s\S]*the graceful shutdown failed: Error: cannot stop/,
  );
});

test('stopOnSignals waits for every stop function if it was called twice', async (t) => {
  const program = `
    import { stopOnSignals } from '${new URL('../../src/index.ts', import.meta.url)}';
    stopOnSignals(async () => {});
    stopOnSignals(() => new Promise(setImmediate).then(() => console.log('stopped')));
    setInterval(() => {}, 1000);
    process.kill(process.pid, 'SIGTERM');`;
  const service = new NodeProcess(t, ['--input-type=module', '--eval', program]);
  assert.equal(await service.nextLine(), 'stopped');
  await assert.rejects(service.nextLine(), /SIGTERM/);
});

test('stopOnSignals ignores the copies of a signal that watchers forward, but not a later one, even if the stop blocks', async (t) => {
  const program = `
    import { stopOnSignals } from '${new URL('../../src/index.ts', import.meta.url)}';
    import { writeSync } from 'node:fs';
    const stopping = stopOnSignals(async () => {
      writeSync(1, 'still stopping\\n');
      // Blocks the event loop.
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0);
    });
    stopping.addEventListener('abort', () => {
      // Without a listener, these would end the process before the calls return.
      process.kill(process.pid, 'SIGINT');
      process.kill(process.pid, 'SIGTERM');
    });
    setInterval(() => {}, 1000);
    process.kill(process.pid, 'SIGINT');`;
  const service = new NodeProcess(t, ['--input-type=module', '--eval', program]);
  assert.equal(await service.nextLine(), 'still stopping');
  assert.deepEqual(await service.kill('SIGINT'), [null, 'SIGINT']);
});

test('stopOnSignals lets a client use its idle connection once more', async (t) => {
  const program = `
    import { createServer } from 'node:http';
    import { stopOnSignals } from '${new URL('../../src/index.ts', import.meta.url)}';
    const server = createServer((_, response) => response.end());
    stopOnSignals(async () => {}, { server });
    server.listen(0, '127.0.0.1', () => process.send(server.address().port));`;
  const service = new NodeProcess(t, ['--input-type=module', '--eval', program]);
  await assertConnectionIsDrained(`http://127.0.0.1:${await service.nextMessage()}`, () => service.kill('SIGTERM'));
});

test('stopOnSignals keeps the server of a mounted node open, rejects new writes and does not wait for new reads', async (t) => {
  const [address = ''] = await freeAddresses(1);
  const program = `
    import { once } from 'node:events';
    import { createServer } from 'node:http';
    import { startNode, stopOnSignals } from '${new URL('../../src/index.ts', import.meta.url)}';
    let service;
    const server = createServer((request, response) => service(request, response, async () => {
      if (request.url === '/stream') {
        return response.flushHeaders();
      }
      if (request.url === '/slow') {
        process.kill(process.pid, 'SIGTERM');
        await once(process, 'message');
      }
      response.end(String(await node.propose('visit')));
    }));
    const starting = startNode({
      id: 1,
      address: '${address}',
      peers: ['${address}'],
      directory: null,
      initialState: () => ({ visits: 0 }),
      apply: (state) => ++state.visits,
      allowUnauthenticatedLoopback: true,
      listen: (given) => {
        service = given;
        return once(server.listen(${address.split(':')[1]}, '${address.split(':')[0]}'), 'listening');
      },
    });
    stopOnSignals(starting, { server, requestTimeoutMs: 600_000 });
    const node = await starting;
    process.send('started');`;
  const service = new NodeProcess(t, ['--input-type=module', '--eval', program]);
  await service.nextMessage();
  const propose = (): Promise<number> => {
    const client = new ConsensusClient<string, number>({ endpoints: [address] });
    return client.propose('visit').finally(() => client.close());
  };
  assert.equal(await propose(), 1);
  const inFlight = fetch(`http://${address}/slow`, { method: 'POST' });
  await service.whenPrinted(/waiting for 1 request in flight/);

  assert.equal((await fetch(`http://${address}/new`, { method: 'POST' })).status, 503);
  const stream = await fetch(`http://${address}/stream`);
  assert.equal(stream.status, 200);
  assert.equal(await propose(), 2);
  service.send('continue');
  assert.equal(await (await inFlight).text(), '3');
  await assert.rejects(stream.text(), /terminated/);
  assert.deepEqual(await service.exit, [null, 'SIGTERM']);
});

const AS_PROCESS_1 = ['--map-root-user', '--kill-child', '--pid'];
const skip = spawnSync('unshare', [...AS_PROCESS_1, 'true']).status !== 0 && 'unshare cannot create a PID namespace';

for (const [when, stop, code] of [
  ['after stop', 'async () => {}', 143],
  ['at a second signal', "() => new Promise(() => setInterval(() => process.kill(process.pid, 'SIGINT'), 50))", 130],
] as const) {
  test(`stopOnSignals ends process 1 ${when}, despite an open handle`, { skip }, async (t) => {
    const program = `
      import { stopOnSignals } from '${new URL('../../src/index.ts', import.meta.url)}';
      stopOnSignals(${stop});
      setInterval(() => {}, 1000);
      process.kill(process.pid, 'SIGTERM');`;
    const command = ['unshare', ...AS_PROCESS_1, ...NODE_COMMAND];
    const service = new NodeProcess(t, ['--input-type=module', '--eval', program], { command });
    assert.deepEqual(await service.exit, [code, null]);
  });
}

test('stopOnSignals rejects invalid options', () => {
  const stop = async (): Promise<void> => undefined;
  assert.throws(() => stopOnSignals(stop, { server: createHttp2Server() }), /server must be a server of node:http/);
  // @ts-expect-error A framework's application is not a server.
  assert.throws(() => stopOnSignals(stop, { server: {} }), /server must be a server of node:http/);
  assert.throws(() => stopOnSignals(stop, { server: createServer(), delayMs: -1 }), /delayMs/);
});
