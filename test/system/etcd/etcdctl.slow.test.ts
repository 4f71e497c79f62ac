import assert from 'node:assert/strict';
import { type ChildProcess, spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { rmSync, statSync } from 'node:fs';
import { createInterface } from 'node:readline';
import { after, before, describe, test } from 'node:test';
import { EtcdProcess } from '../../../packages/etcd/test/support/etcd-process.ts';
import { quickDirectory } from '../../../packages/etcd/test/support/quick-directory.ts';
import { freeAddresses } from '../../support/free-addresses.ts';
import { skipUnless } from '../../support/programs.ts';

const ENVIRONMENT = { ...process.env, ETCDCTL_API: '3' };
const hasEtcdctl = spawnSync('etcdctl', ['version']).status === 0;

describe('etcdctl', { skip: skipUnless(hasEtcdctl, 'the Debian package etcd-client') }, () => {
  const dataDir = quickDirectory();
  let member: EtcdProcess;

  before(async () => {
    const [peer] = await freeAddresses(1);
    member = await EtcdProcess.start([
      ...['--name=n1', `--data-dir=${dataDir}`, '--listen-client-urls=http://127.0.0.1:0'],
      ...[`--initial-advertise-peer-urls=http://${peer}`, '--advertise-client-urls=http://127.0.0.1:1'],
    ]);
  });
  after(async () => {
    assert.deepEqual(await member.kill('SIGTERM'), [null, 'SIGTERM']);
    rmSync(dataDir, { recursive: true });
  });

  /** Returns the output, including standard error if the command fails. */
  function etcdctl(command: string, input = ''): string {
    const { stdout, stderr } = spawnSync('etcdctl', argsFor(member, command), {
      input,
      encoding: 'utf8',
      env: ENVIRONMENT,
    });
    return `${stdout}${stderr}`;
  }

  test('puts, gets and deletes', () => {
    assert.equal(etcdctl('put a1 x'), 'OK\n');
    assert.equal(etcdctl('put a2 y'), 'OK\n');
    assert.equal(etcdctl('put a1 z --prev-kv'), 'OK\na1\nx\n');
    assert.equal(etcdctl('get a --prefix'), 'a1\nz\na2\ny\n');
    assert.equal(etcdctl('get a --prefix --sort-by=VALUE --print-value-only'), 'y\nz\n');
    assert.equal(etcdctl('get a1 --rev=2'), 'a1\nx\n');
    assert.equal(etcdctl('del a --prefix'), '2\n');
  });

  test('runs transactions and compactions', () => {
    assert.equal(etcdctl('put t 1'), 'OK\n');
    assert.match(etcdctl('txn', 'val("t") = "1"\n\nput t 2\nget t\n\nget t\n\n'), /^SUCCESS\n\nOK\n\nt\n2\n$/);
    assert.equal(etcdctl('compaction 3'), 'compacted revision 3\n');
    assert.match(etcdctl('get t --rev=2'), /required revision has been compacted/);
  });

  test('grants leases and deletes their keys with them', () => {
    const [, lease] = /^lease ([0-9a-f]{16}) granted with TTL\(60s\)\n$/.exec(etcdctl('lease grant 60')) ?? [];
    assert.equal(etcdctl(`put leased x --lease=${lease}`), 'OK\n');
    assert.equal(etcdctl(`lease keep-alive --once ${lease}`), `lease ${lease} keepalived with TTL(60)\n`);
    assert.match(
      etcdctl(`lease timetolive ${lease} --keys`),
      /TTL\(60s\), remaining\([0-9]+s\), attached keys\(\[leased\]\)/,
    );
    assert.equal(etcdctl('lease list'), `found 1 leases\n${lease}\n`);
    assert.equal(etcdctl(`lease revoke ${lease}`), `lease ${lease} revoked\n`);
    assert.equal(etcdctl('get leased'), '');
    assert.equal(etcdctl(`lease timetolive ${lease}`), `lease ${lease} already expired\n`);
  });

  test('acquires locks and wins elections', async () => {
    assert.equal(etcdctl('lock jobs -- echo it is mine'), 'it is mine\n');
    const leader = new Etcdctl(member, 'elect boss me');
    assert.match(await leader.line(), /^boss\/[0-9a-f]+$/);
    const observer = new Etcdctl(member, 'elect -l boss');
    await observer.line();
    assert.equal(await observer.line(), 'me');
    await Promise.all([leader.end(), observer.end()]);
  });

  test('watches from a past revision', async () => {
    etcdctl('put seen 1');
    const [, revision] = /"revision":(\d+)/.exec(etcdctl('get seen -w json')) ?? [];
    const watch = new Etcdctl(member, `watch seen --rev=${revision}`);
    assert.deepEqual([await watch.line(), await watch.line(), await watch.line()], ['PUT', 'seen', '1']);
    etcdctl('del seen');
    assert.deepEqual([await watch.line(), await watch.line()], ['DELETE', 'seen']);
    await watch.end();
  });

  test('runs maintenance commands', () => {
    const hash = () => /, ([0-9]+)\n$/.exec(etcdctl('endpoint hashkv'))?.[1];
    etcdctl('put h 1');
    const before = hash();
    assert.ok(before !== undefined);
    assert.equal(hash(), before);
    etcdctl('put h 1');
    assert.notEqual(hash(), before);
    assert.match(etcdctl('defrag'), /^Finished defragmenting/);
    assert.equal(etcdctl('alarm list'), '');
    assert.match(etcdctl('--user=a:b get h'), /^h\n1\n/);
    assert.match(etcdctl('move-leader 1'), /member not found/);
    assert.match(etcdctl('member remove 1'), /member not found/);
  });

  test('adds a member, which votes once started with the printed settings and exits when removed', async () => {
    const [peer] = await freeAddresses(1);
    const url = `http://${peer}`;
    const output = etcdctl(`member add n2 --peer-urls=${url}`);
    assert.match(etcdctl(`member add n3 --peer-urls=${url}`), /Peer URLs already exists/);
    assert.match(etcdctl('member list'), /, unstarted, , http/);
    const [, announced] = /^Member +([0-9a-f]+) added/.exec(output) ?? [];
    const flags = [...output.matchAll(/^ETCD_(.+)="(.+)"$/gm)].map(
      ([, name = '', value]) => `--${name.toLowerCase().replaceAll('_', '-')}=${value}`,
    );
    const added = await EtcdProcess.start([
      ...flags,
      `--data-dir=${dataDir}-n2`,
      '--listen-client-urls=http://127.0.0.1:0',
    ]);
    while (!new RegExp(`started, n2, ${url}, .*, false`).test(etcdctl('member list'))) {
      // Each call takes long enough to serve as the polling interval.
    }
    assert.match(etcdctl(`member promote ${announced}`), /can only promote a learner member\n/);
    assert.equal(statSync(`${dataDir}-n2`).mode & 0o777, 0o700);
    const [, id = ''] = /^([0-9a-f]+), started, n2/m.exec(etcdctl('member list')) ?? [];
    assert.equal(id, announced);
    assert.match(etcdctl(`member remove ${id}`), /removed from cluster/);
    assert.deepEqual(await added.exit, [0, null]);
    rmSync(`${dataDir}-n2`, { recursive: true });
  });

  test('lists members and their status', async () => {
    assert.match(
      etcdctl('member list'),
      /^[0-9a-f]+, started, n1, http:\/\/127.0.0.1:\d+, http:\/\/127.0.0.1:1, false\n$/,
    );
    assert.match(etcdctl('endpoint health'), /is healthy/);
    assert.match(etcdctl('endpoint status'), /, 3\.6\.0, [0-9.]+ kB, true, false, 1, \d+, \d+, \n$/);
    const health = await fetch(`http://${member.address}/health`);
    assert.deepEqual([health.status, await health.json()], [200, { health: 'true', reason: '' }]);
    const version = await fetch(`http://${member.address}/version`);
    assert.deepEqual(await version.json(), { etcdserver: '3.6.0', etcdcluster: '3.6.0' });
  });
});

function argsFor({ address }: EtcdProcess, command: string): readonly string[] {
  return ['--endpoints', address, ...command.split(' ')];
}

/** Starts a long-running etcdctl command. */
class Etcdctl {
  readonly #child: ChildProcess;
  readonly #lines: AsyncIterator<string>;

  constructor(member: EtcdProcess, command: string) {
    const child = spawn('etcdctl', argsFor(member, command), {
      stdio: ['ignore', 'pipe', 'inherit'],
      env: ENVIRONMENT,
    });
    this.#child = child;
    this.#lines = createInterface({ input: child.stdout })[Symbol.asyncIterator]();
  }

  async line(): Promise<string> {
    return (await this.#lines.next()).value;
  }

  async end(): Promise<void> {
    this.#child.kill();
    await once(this.#child, 'exit');
  }
}
