import assert from 'node:assert/strict';
import { once } from 'node:events';
import { writeFileSync } from 'node:fs';
import { mkdtemp, rm } from 'node:fs/promises';
import { createServer } from 'node:http';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, describe, test } from 'node:test';
import { firstStart } from '../../../../test/support/first-start.ts';
import { freeAddresses } from '../../../../test/support/free-addresses.ts';
import { NodeProcess } from '../../../../test/support/node-process.ts';
import { temporaryDirectory } from '../../../../test/support/temporary-directory.ts';
import { until } from '../../../../test/support/until.ts';
import { LmdbStateMachine } from '../../../lmdb/src/index.ts';
import { MemStateMachine } from '../../src/adapters/storage/memory/index.ts';
import { ConfigError, type ConsensusNode, createNode, type Logger, startNode } from '../../src/index.ts';

const silent: Logger = { debug: () => {}, info: () => {}, warn: () => {}, error: () => {} };

interface Flag {
  readonly name: string;
  readonly isOn: boolean;
}

/** The options that all nodes in these tests share. */
const flags = {
  directory: null,
  logger: silent,
  initialState: () => new Map<string, boolean>(),
  apply(state: Map<string, boolean>, { name, isOn }: Flag): number {
    state.set(name, isOn);
    return state.size;
  },
};

describe('startNode', () => {
  const nodes: ConsensusNode<Flag, number, Map<string, boolean>>[] = [];
  after(() => Promise.all(nodes.map((node) => node.shutdown())));

  test('forms and restarts a cluster with the same code on every node', async () => {
    const root = await mkdtemp(join(tmpdir(), 'zlayer-start-'));
    const peers = await freeAddresses(3);
    const start = (address: string, index: number) =>
      startNode({ ...flags, id: index + 1, address, peers, directory: join(root, address), metadata: `rack ${index}` });
    const [first, second, third] = await Promise.all(peers.map(start));
    assert.ok(first !== undefined && second !== undefined && third !== undefined);
    // The types are inferred from `initialState` and `apply`.
    const count: number = await second.propose({ name: 'dark', isOn: true });
    assert.equal(count, 1);
    const racks = [...third.metrics().membership.membership.nodes].map(([id, { metadata }]) => [id, metadata]);
    assert.deepEqual(racks, [
      [1, 'rack 0'],
      [2, 'rack 1'],
      [3, 'rack 2'],
    ]);
    const isDark: boolean | undefined = await third.read((state) => state.get('dark'));
    assert.equal(isDark, true);

    await Promise.all([first, second, third].map((node) => node.shutdown()));
    nodes.push(...(await Promise.all(peers.map(start))));
    assert.equal(await nodes[0]?.read((state) => state.get('dark')), true);
    await Promise.all(nodes.splice(0).map((node) => node.shutdown()));
    await rm(root, { recursive: true });
  });

  test('joins an existing cluster and becomes a voter', async () => {
    const [first = '', second = ''] = await freeAddresses(2);
    const common = {
      ...flags,
      peers: [first],
      authToken: 'the-cluster-secret',
      autopilot: { voters: 2, stableMs: 100 },
    };
    const alone = await firstStart((options) => startNode({ ...common, ...options, id: 1, address: first }));
    await alone.propose({ name: 'dark', isOn: true });
    const joined = await startNode({ ...common, id: 2, address: second, join: true });
    nodes.push(alone, joined);
    assert.equal(await joined.read((state) => state.get('dark')), true);
    await alone.wait().voterIds([1, 2]);
  });

  test('creates no cluster from empty peers if the cluster is said to exist', async () => {
    const peers = await freeAddresses(2);
    const refused = new AbortController();
    const log = (_fields: object, message: string): void => {
      if (message.includes('no peer has data')) {
        refused.abort(new Error('refused'));
      }
    };
    const common = { ...flags, peers, join: true, logger: { ...silent, info: log, warn: log }, signal: refused.signal };
    const start = async (address: string, index: number) =>
      nodes.push(await startNode({ ...common, id: index + 1, address, clusterState: 'existing' }));
    await Promise.all(peers.map(start).map((started) => assert.rejects(started, /^Error: refused$/)));
  });

  test('reads the cluster state from a file while every peer reports that it waits for permission', async (t) => {
    const [operationsAddress, ...peers] = await freeAddresses(3);
    const file = join(await mkdtemp(join(tmpdir(), 'zlayer-start-')), 'state');
    const start = (address: string, index: number, logger = silent) =>
      startNode({
        ...flags,
        id: index + 1,
        address,
        peers,
        clusterState: { file },
        logger,
        signal: t.signal,
        ...(index === 1 && { operationsAddress }),
      });
    writeFileSync(file, 'existing\n');
    const waiting = peers.map(() => Promise.withResolvers<void>());
    const starting = peers.map(async (address, index) => {
      const log = (_fields: object, message: string): void =>
        void (/permit a new cluster/.test(message) && waiting[index]?.resolve());
      nodes.push(await start(address, index, { ...silent, info: log, warn: log }));
    });
    await Promise.all(waiting.map(({ promise }) => promise));
    assert.match(await (await fetch(`http://${operationsAddress}/readyz`)).text(), /permit a new cluster/);
    writeFileSync(file, 'new\n');
    await Promise.all(starting);

    writeFileSync(file, 'yes');
    const [address = ''] = await freeAddresses(1);
    await assert.rejects(
      startNode({ ...flags, id: 1, address, peers: [address], clusterState: { file }, logger: silent }),
      { code: 'CONFIG' },
    );
  });

  test('takes a missing file for no permission, and says which file to write on which node', async (t) => {
    const peers = await freeAddresses(2);
    const folder = temporaryDirectory();
    const fileOf = (id: number): string => join(folder, `state-${id}`);
    const create = (id: number) =>
      createNode({ ...flags, id, address: peers[id - 1] ?? '', peers, clusterState: { file: fileOf(id) } });
    const created = [await create(1), await create(2)];
    t.after(() => Promise.all(created.map((node) => node.shutdown())));
    for (const node of created) {
      // Node 2 does not know the path of node 1's file.
      const advice = node.nodeId === 1 ? `writing 'new' to ${fileOf(1)} on node 1` : 'the log of node 1 says how';
      await until(() => node.health().reasons.some(({ message }) => message.includes(advice)));
    }
    writeFileSync(fileOf(1), 'new\n');
    await Promise.all(created.map((node) => node.ready));
  });

  test('advises joining before creating or restoring a cluster, if its peers list no other node', async (t) => {
    const [address = ''] = await freeAddresses(1);
    const node = await createNode({ ...flags, id: 1, address, peers: [address], clusterState: 'existing' });
    t.after(() => node.shutdown());
    const advice = /peers lists only this node.*list them in peers, and add this node.*first start.*restore a backup/;
    await until(() => node.health().reasons.some(({ message }) => advice.test(message)));
  });

  test('fails to start if the file of the cluster state cannot be read', async () => {
    const [address = ''] = await freeAddresses(1);
    const clusterState = { file: temporaryDirectory() };
    await assert.rejects(startNode({ ...flags, id: 1, address, peers: [address], clusterState }), { code: 'EISDIR' });
  });

  test('sets a non-zero exit code when the node stops after a fatal error', async (t) => {
    t.after(() => {
      process.exitCode = undefined;
    });
    const [address = ''] = await freeAddresses(1);
    const start = () => {
      const apply = (): never => assert.fail('a bug');
      const stateMachine = new MemStateMachine({ initialState: () => ({}), apply, fatalApplyErrors: true });
      return startNode({ id: 1, address, peers: [address], directory: null, logger: silent, stateMachine });
    };
    await (await start()).shutdown();
    assert.equal(process.exitCode, undefined);
    const node = await start();
    await assert.rejects(node.propose(1));
    await node.shutdown();
    assert.equal(process.exitCode, 1);
  });

  test('accepts a custom state machine', async () => {
    const directory = await mkdtemp(join(tmpdir(), 'zlayer-start-'));
    const [address = ''] = await freeAddresses(1);
    const start = () => {
      const stateMachine = new LmdbStateMachine({
        directory: join(directory, 'state'),
        apply: (transaction, { name, isOn }: Flag) => transaction.table('flags').put(name, isOn),
      });
      return startNode({ id: 1, address, peers: [address], directory, logger: silent, stateMachine });
    };
    const node = await start();
    await node.propose({ name: 'dark', isOn: true });
    await node.shutdown();
    const again = await start();
    assert.equal(await again.read((transaction) => transaction.table('flags').get('dark')), true);
    await again.shutdown();
    await rm(directory, { recursive: true });
  });

  test('mounts in the application server before contacting peers', async (t) => {
    const [address = ''] = await freeAddresses(1);
    const server = createServer();
    t.after(() => server.close());
    const node = await startNode({
      ...flags,
      id: 1,
      address,
      peers: [address],
      allowUnauthenticatedLoopback: true,
      listen: async (service) => {
        server.on('request', (request, response) => {
          if (service.handles(request)) {
            service(request, response);
          } else {
            response.end('mine');
          }
        });
        await once(server.listen(Number(address.split(':')[1]), '127.0.0.1'), 'listening');
      },
    });
    nodes.push(node);
    assert.equal(await (await fetch(`http://${address}/`)).text(), 'mine');
    // The service rejects a client that offers no protocol version.
    assert.equal((await fetch(`http://${address}/raft/handshake`, { method: 'POST' })).status, 426);
  });

  test('logs what it is waiting for', async () => {
    const peers = await freeAddresses(2);
    const { promise: hasWaited, resolve } = Promise.withResolvers<void>();
    const write = (_fields: object, message: string): void => {
      if (message.includes(peers[1] ?? '')) {
        resolve();
      }
    };
    const givenUp = new AbortController();
    const starting = startNode({
      ...flags,
      id: 1,
      address: peers[0] ?? '',
      peers,
      logger: { debug: write, info: write, warn: write, error: write },
      signal: givenUp.signal,
    });
    await hasWaited;
    givenUp.abort(new Error('enough'));
    await assert.rejects(starting, /enough/);
    // The failed start has released the address.
    nodes.push(await startNode({ ...flags, id: 1, address: peers[0] ?? '', peers: peers.slice(0, 1) }));
  });

  test('names an invalid option and releases the data directory', async () => {
    const directory = await mkdtemp(join(tmpdir(), 'zlayer-start-'));
    const [address = ''] = await freeAddresses(1);
    const options = { ...flags, id: 1, address, peers: [address], directory };
    await assert.rejects(startNode({ ...options, id: 0 }), ConfigError);
    await assert.rejects(startNode({ ...options, peers: [] }), /peers/);
    await assert.rejects(startNode({ ...options, operationsAddress: '8080' }), /must be host:port/);
    const versions = { min: 0, max: 1 };
    const stateMachine = Object.assign(new MemStateMachine({ initialState: () => null, apply: () => 0 }), { versions });
    await assert.rejects(
      startNode({ id: 1, address, peers: [address], directory, stateMachine }),
      /versions must have integers/,
    );
    // An unset environment variable must not disable authentication.
    const authToken = process.env['NOT_SET'] as string;
    await assert.rejects(startNode({ ...options, authToken }), /is the variable set/);
    // For example, the address of a router that forwards the port.
    const elsewhere = '203.0.113.7:9000';
    await assert.rejects(startNode({ ...options, address: elsewhere, peers: [elsewhere] }), /NAT .* use a host name/);
    const node = await startNode(options);
    await assert.rejects(
      startNode({ ...flags, id: 2, address, peers: [address] }),
      /address = .* must be available to listen on/,
    );
    await node.shutdown();
    await rm(directory, { recursive: true });
  });

  test('shuts down when its process receives a termination signal', async (t) => {
    const [address = ''] = await freeAddresses(1);
    const child = new NodeProcess(t, [new URL('../support/node-until-signal.ts', import.meta.url), address]);
    assert.equal(await child.nextMessage(), 'started');
    assert.deepEqual(await child.kill('SIGTERM'), [null, 'SIGTERM']);
    assert.equal(await child.nextMessage(), 'stopped');
  });
});
