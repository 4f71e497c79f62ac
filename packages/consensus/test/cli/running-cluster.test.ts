/** The command line on a cluster that runs, from the first look to a replaced machine. */
import assert from 'node:assert/strict';
import { mkdtemp, rm, writeFile } from 'node:fs/promises';
import { createServer } from 'node:http';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { describe, type TestContext, test } from 'node:test';
import { freeAddresses } from '../../../../tools/shared/free-addresses.ts';
import { runCli } from '../../src/cli/run-cli.ts';
import { type ConsensusNode, type Logger, startNode } from '../../src/index.ts';
import { closeServer, listen } from '../network/http/http-world.ts';
import { makeCertificate } from '../network/http/self-signed.ts';
import { SILENT } from '../support/cluster.ts';
import { fakeTerminal } from './fake-terminal.ts';

type Node = ConsensusNode<string, number, string[]>;

class RunningCluster {
  readonly addresses: readonly string[];
  readonly tokenFile: string;
  readonly logged: string[] = [];
  readonly #nodes: Node[] = [];

  private constructor(addresses: readonly string[], tokenFile: string) {
    this.addresses = addresses;
    this.tokenFile = tokenFile;
  }

  /** Three members; there is an address for a fourth. */
  static async start(t: TestContext): Promise<RunningCluster> {
    const directory = await mkdtemp(join(tmpdir(), 'zlayer-cli-'));
    const tokenFile = join(directory, 'token');
    await writeFile(tokenFile, 'secret\n');
    const cluster = new RunningCluster(await freeAddresses(4), tokenFile);
    t.after(async () => {
      await Promise.all(cluster.#nodes.map((node) => node.shutdown()));
      await rm(directory, { recursive: true });
    });
    await Promise.all([1, 2, 3].map((id) => cluster.add(id)));
    return cluster;
  }

  async add(id: number): Promise<Node> {
    const logger: Logger = { ...SILENT, info: (_fields, message) => void this.logged.push(message) };
    const node = await startNode({
      id,
      address: this.addresses[id - 1] ?? '',
      peers: this.addresses.slice(0, Math.max(3, id)),
      authToken: 'secret',
      logger,
      config: { heartbeatIntervalMs: 50, electionTimeoutMinMs: 400, electionTimeoutMaxMs: 800 },
      initialState: (): string[] => [],
      apply: (lines, line: string) => lines.push(line),
    });
    this.#nodes[id - 1] = node;
    return node;
  }

  node(id: number): Node {
    const node = this.#nodes[id - 1];
    assert.ok(node !== undefined);
    return node;
  }

  leaderId(): number {
    const id = this.#nodes.find((node) => node.isLeader())?.nodeId;
    assert.ok(id !== undefined);
    return id;
  }

  /** Runs a command against a node, and returns what it printed. */
  async run(words: string, id = 1, onOutput?: () => void): Promise<string> {
    const { code, output, errors } = await this.tryRun(words, id, onOutput);
    assert.equal(code, 0, errors);
    return output;
  }

  async tryRun(
    words: string,
    id = 1,
    onOutput?: () => void,
  ): Promise<{ code: number; output: string; errors: string }> {
    const terminal = fakeTerminal({ ...(onOutput && { onOutput }) });
    const argv = [...words.split(' '), '--url', this.addresses[id - 1] ?? '', '--token-file', this.tokenFile];
    const code = await runCli(argv, { terminal, signal: new AbortController().signal });
    return { code, output: terminal.output(), errors: terminal.errors() };
  }
}

describe('the command line on a running cluster', () => {
  test('accepts a jump of the clocks, and rejects accepting a risk that does not exist', async (t) => {
    const cluster = await RunningCluster.start(t);
    assert.match((await cluster.tryRun('accept-log-loss')).errors, /node 1 has lost no entries/);
    assert.match((await cluster.tryRun('accept-clock-jump')).errors, /is not holding back a jump/);
    const { now } = Date;
    t.mock.method(Date, 'now', () => now() + 3_600_000);
    const leader = cluster.node(cluster.leaderId());
    const isHeld = (): boolean => leader.health().reasons.some(({ message }) => message.includes('accept-clock-jump'));
    await leader.raft.wait().metrics(isHeld);
    await cluster.run('accept-clock-jump', cluster.leaderId() === 1 ? 2 : 1);
    assert.ok(Math.abs(leader.metrics().clockSkewMs) < 10_000);
  });

  test('a dead machine is seen and replaced through any node that is left', async (t) => {
    const cluster = await RunningCluster.start(t);
    const dead = cluster.leaderId() === 3 ? 2 : 3;
    const follower = [1, 2, 3].find((id) => id !== dead && id !== cluster.leaderId()) ?? 0;
    assert.match(await cluster.run('status', follower), /node \d leads, term \d+; 1 more voter may fail/);
    assert.equal(await cluster.run(`can-stop --id ${dead}`, follower), `node ${dead} may be stopped\n`);

    await cluster.node(dead).shutdown();
    const leader = cluster.node(cluster.leaderId());
    await leader.wait().metrics(({ replication }) => replication?.get(dead)?.isReachable === false, 'it to be missed');
    await leader
      .wait()
      .metrics(({ replication }) => (replication?.get(dead)?.contactAgeMs ?? 0) > 400, 'it to count as lost');
    const seen = await cluster.run('status', follower);
    assert.match(seen, /NO further voter may fail/);
    const refused = await cluster.tryRun(`can-stop --id ${follower}`, follower);
    assert.deepEqual([refused.code, refused.output.includes('must go on')], [1, true]);
    assert.match(seen, new RegExp(`^ +${dead} .* NOT for [\\d.]+ s$`, 'm'));
    await drainAndHangUp(cluster, follower);

    assert.equal(await cluster.run(`remove --id ${dead}`, follower), `node ${dead} is no member any more\n`);
    const joining = cluster.add(4);
    await cluster.run(`add --id 4 --address ${cluster.addresses[3]}`, follower);
    await joining;
    const members = JSON.parse(await cluster.run('members --json', follower)) as { id: number; role: string }[];
    assert.deepEqual(
      members.map(({ id, role }) => `${id} ${role}`).sort(),
      [1, 2, 3, 4].filter((id) => id !== dead).map((id) => `${id} voter`),
    );
    assert.ok(cluster.logged.some((line) => line.endsWith(`asked this node to remove node ${dead}`)));
    const timelineOf = (node: Node): string => JSON.stringify(node.raft.runtime.context.observer.history);
    assert.match(timelineOf(cluster.node(follower)), /127.0.0.1 asked this node to remove node/);
    assert.match(timelineOf(leader), /asked from elsewhere for removeMember/);
  });

  test('leadership is handed over, a snapshot built, and both are in what is watched', async (t) => {
    const cluster = await RunningCluster.start(t);
    const next = (cluster.leaderId() % 3) + 1;
    assert.equal(await cluster.run(`transfer --id ${next}`), `node ${next} leads\n`);
    const other = (next % 3) + 1;
    assert.equal(await cluster.run('drain', other), 'the node may be stopped\n');
    assert.equal(cluster.node(other).health().ready, false);
    assert.match(await cluster.run('status', next), new RegExp(`^ +${other} .* it is drained: restart it$`, 'm'));
    await cluster.node(next).propose('x');
    await cluster.run('snapshot', next);
    await cluster
      .node(next)
      .wait()
      .metrics(({ snapshot }) => snapshot.index > 0, 'the snapshot');
    const connected = Promise.withResolvers<void>();
    const watched = cluster.run('watch', next, connected.resolve);
    await connected.promise;
    await cluster.node(next).shutdown();
    assert.match(await watched, new RegExp(`info {3}node ${next} leads in term`));
  });

  test('errors say what to do, and the wrong token changes nothing', async (t) => {
    const cluster = await RunningCluster.start(t);
    const last = await cluster.tryRun('add --id 1 --address 127.0.0.1:1');
    assert.equal(last.code, 1);
    await writeFile(cluster.tokenFile, 'wrong\n');
    const refused = await cluster.tryRun('remove --id 2');
    assert.deepEqual([refused.code, refused.output], [1, '']);
    assert.match(refused.errors, /does not know the token in --token-file/);
    assert.equal(cluster.node(1).voterCount(), 3);
    await cluster.node(2).shutdown();
    assert.match((await cluster.tryRun('status', 2)).errors, /can't be asked \(.*ECONNREFUSED.*name a node that runs/);
  });
});

test('nodes that ask for certificates are shown one, and nothing is done without', async (t) => {
  const directory = await mkdtemp(join(tmpdir(), 'zlayer-cli-'));
  t.after(() => rm(directory, { recursive: true }));
  const [address = ''] = await freeAddresses(1);
  const own = makeCertificate('node', 'zlayer-consensus:/shop/1');
  const operator = makeCertificate('operator', 'zlayer-consensus:/shop/99');
  const ca = own.cert + operator.cert;
  const node = await startNode({
    id: 1,
    address,
    peers: [address],
    logger: SILENT,
    config: { clusterName: 'shop' },
    tls: { ...own, ca },
    initialState: (): string[] => [],
    apply: (lines, line: string) => lines.push(line),
  });
  t.after(() => node.shutdown());
  const files = { ca, cert: operator.cert, key: operator.key };
  await Promise.all(Object.entries(files).map(([name, text]) => writeFile(join(directory, name), text)));
  const run = async (...words: readonly string[]): Promise<readonly [number, string]> => {
    const terminal = fakeTerminal({});
    const argv = [...words, '--url', `https://${address}`, '--ca', join(directory, 'ca')];
    const code = await runCli(argv, { terminal, signal: new AbortController().signal });
    return [code, terminal.output() + terminal.errors()];
  };
  const shown = ['--cert', join(directory, 'cert'), '--key', join(directory, 'key')];
  assert.match((await run('status', ...shown)).join(), /^0,.*node 1 leads/s);
  assert.deepEqual(await run('snapshot', ...shown), [0, 'the snapshot is stored\n']);
  assert.match((await run('status')).join(), /^1,.*can't be asked .*certificate/s);
  assert.match((await run('status', ...shown.slice(0, 2))).join(), /^64,.*--cert and --key belong together/s);
});

test('a node that stands still does not keep the command line waiting for ever', async (t) => {
  const server = createServer(() => undefined);
  t.after(() => closeServer(server));
  const terminal = fakeTerminal({});
  const argv = ['status', '--url', await listen(server), '--timeout-ms', '20'];
  assert.equal(await runCli(argv, { terminal, signal: t.signal }), 1);
  assert.match(terminal.errors(), /no answer within 20 ms.*name a node that runs/);
});

test('when a node stands still after it was asked to act, the outcome is unknown', { timeout: 20_000 }, async (t) => {
  t.mock.timers.enable({ apis: ['setTimeout'] });
  const cases = [
    [['drain', '--timeout-ms', '500'], 2500, /outcome is unknown: .*no answer within 2500 ms.*status/],
    [['snapshot'], 10_000, /outcome is unknown: .*it answers no more/],
  ] as const;
  for (const [words, passedMs, message] of cases) {
    let isAsked = false;
    const server = createServer((request, response) => {
      if (request.method === 'POST') {
        isAsked = true;
        t.mock.timers.tick(passedMs);
      } else if (isAsked) {
        response.destroy();
      } else {
        response.end('{}');
      }
    });
    t.after(() => closeServer(server));
    const terminal = fakeTerminal({});
    assert.equal(await runCli([...words, '--url', await listen(server)], { terminal, signal: t.signal }), 1);
    assert.match(terminal.errors(), message);
  }
});

test('a caller without a token is told the cure, whether the node has one or not', async (t) => {
  const cases = [
    [{ authToken: 'secret' }, /give --token-file, or --cert and --key/],
    [{}, /without a token one can only look; the nodes need an authToken, and --token-file/],
  ] as const;
  for (const [access, cure] of cases) {
    const [address = ''] = await freeAddresses(1);
    const state = { initialState: () => ({}), apply: () => null };
    const node = await startNode({ id: 1, address, peers: [address], logger: SILENT, ...state, ...access });
    t.after(() => node.shutdown());
    const terminal = fakeTerminal({});
    assert.equal(await runCli(['remove', '--id', '2', '--url', address], { terminal, signal: t.signal }), 1);
    assert.match(terminal.errors(), cure);
  }
});

/** Resolves when the node, which the others need, goes on as before: long before the time of the drain is over. */
async function drainAndHangUp(cluster: RunningCluster, id: number): Promise<void> {
  const node = cluster.node(id);
  const isDraining = (): boolean => node.health().reasons.some(({ code }) => code === 'DRAINING');
  const interrupt = new AbortController();
  const asked = fetch(`http://${cluster.addresses[id - 1]}/raft/actions/drain`, {
    method: 'POST',
    headers: { authorization: 'Bearer secret' },
    body: '{ "timeoutMs": 600000 }',
    signal: interrupt.signal,
  });
  await node.wait().metrics(isDraining, 'the drain');
  interrupt.abort();
  await assert.rejects(asked, { name: 'AbortError' });
  await node.wait().metrics(() => !isDraining(), 'the end of the drain');
}
