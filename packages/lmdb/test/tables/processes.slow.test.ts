/** Real processes add and remove an index under load, and are only ever stopped by `kill -9`. */
import assert from 'node:assert/strict';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { ConsensusClient } from 'zlayer-consensus/client';
import { restoreBackup } from 'zlayer-consensus/offline';
import { freeAddresses } from '../../../../test/support/free-addresses.ts';
import { NodeProcess } from '../../../../test/support/node-process.ts';
import { temporaryDirectory } from '../../../../test/support/temporary-directory.ts';
import { until } from '../../../../test/support/until.ts';
import { type release, some, type User } from './users.ts';
import type { UsersNodeCalls, UsersNodeOptions } from './users-node.ts';

type Release = UsersNodeOptions['release'];

const USER_COUNT = 12_000;
const VOTERS = [1, 2, 3];

/** Compares row by row, because the diff of two long lists can take all the memory of a machine. */
function assertSameRows(actual: readonly User[], expected: readonly User[]): void {
  assert.equal(actual.length, expected.length);
  for (const [at, row] of expected.entries()) {
    assert.deepEqual(actual[at], row);
  }
}

class Deployment {
  readonly root = temporaryDirectory();
  readonly addresses: readonly string[];
  readonly #t: TestContext;
  readonly #nodes = new Map<number, NodeProcess>();

  constructor(t: TestContext, addresses: readonly string[]) {
    this.#t = t;
    this.addresses = addresses;
  }

  /** Kills the node if it runs, and starts it with this release. */
  async launch(id: number, release: Release, more: Partial<UsersNodeOptions> = {}): Promise<NodeProcess> {
    await this.#nodes.get(id)?.kill();
    const options: UsersNodeOptions = {
      ...{ release, id, address: this.addresses[id - 1] ?? '', peers: this.addresses.slice(0, 3), join: id > 3 },
      ...{ directory: join(this.root, `node-${id}`), ...more },
    };
    const node = new NodeProcess(this.#t, [new URL('./users-node.ts', import.meta.url), JSON.stringify(options)]);
    this.#nodes.set(id, node);
    return node;
  }

  async deploy(ids: readonly number[], release: Release, more: Partial<UsersNodeOptions> = {}): Promise<void> {
    await Promise.all(ids.map(async (id) => await (await this.launch(id, release, more)).nextMessage()));
  }

  async call<Name extends keyof UsersNodeCalls>(id: number, name: Name, file = '') {
    const node = this.#nodes.get(id) ?? assert.fail();
    node.send([name, file]);
    return (await node.nextMessage<{ value: Awaited<ReturnType<UsersNodeCalls[Name]>> }>()).value;
  }

  /** Resolves with the first node that has a health reason whose message matches. */
  async untilReason(pattern: RegExp): Promise<number> {
    let found: number | undefined;
    await until(async () => {
      const all = await Promise.all(VOTERS.map((id) => this.call(id, 'status')));
      found = VOTERS.find((id) => all[id - 1]?.reasons.some(({ message }) => pattern.test(message)));
      return found !== undefined;
    });
    return found ?? assert.fail();
  }

  async backUp(name: string): Promise<string> {
    const file = join(this.root, name);
    await this.call(1, 'backUp', file);
    return file;
  }

  /** Kills all nodes, restores a backup as the only node of another cluster, and returns its rows. */
  async restored(file: string): Promise<readonly User[]> {
    await Promise.all(this.#nodes.values().map((node) => node.kill()));
    const [address = ''] = await freeAddresses(1);
    const directory = `${file}-restored`;
    await restoreBackup({ file, directory, nodeId: 9, address });
    await this.deploy([9], 'second', { address, peers: [address], directory, join: false });
    return await this.agreedRows([9]);
  }

  /** Checks that the nodes have the same state, and that the index has exactly the rows of the table. */
  async agreedRows(ids: readonly number[]): Promise<readonly User[]> {
    let contents: Awaited<ReturnType<UsersNodeCalls['content']>>[] = [];
    // The leader may still be appending entries of its own.
    await until(async () => {
      contents = await Promise.all(ids.map((id) => this.call(id, 'content')));
      return new Set(contents.map(({ checksum }) => checksum)).size === 1;
    });
    for (const { all, byMail } of contents) {
      assertSameRows(
        byMail ?? assert.fail('the index is not active'),
        all.toSorted((one, other) => (one.mail < other.mail ? -1 : 1)),
      );
    }
    return contents[0]?.all ?? assert.fail();
  }
}

test('an index has every row on every node after upgrades, rollbacks, a join, replays and restores', async (t) => {
  const deployment = new Deployment(t, await freeAddresses(5));
  await deployment.deploy(VOTERS, 'first');
  const client = new ConsensusClient({ endpoints: deployment.addresses.slice(0, 3), timeoutMs: 120_000 });
  t.after(() => client.close());
  const { commands } = client.app<ReturnType<typeof release>['app']>();
  const expected = some(USER_COUNT);
  await commands.put([...expected, { id: -1, mail: 'm1', age: 0 }]);
  let isLoading = true;
  const load = (async () => {
    for (let count = 0; isLoading; count += 1) {
      const id = (count * 977) % (USER_COUNT - 1);
      expected[id] = (await commands.setMail({ id, mail: `changed ${count}` })).value;
    }
  })();

  await deployment.deploy([3], 'second');
  await deployment.deploy([3, 1], 'first');
  await deployment.deploy(VOTERS, 'second');
  await deployment.untilReason(/the row (-1|11999) cannot be indexed: users.by.mail/);
  await deployment.deploy(VOTERS, 'first');
  await commands.remove(-1);
  const early = await deployment.backUp('early');

  await deployment.deploy(VOTERS, 'second');
  const leader = await deployment.untilReason(/users.by.mail is being filled \(\d+%/);
  await deployment.deploy([leader], 'second');
  await until(async () => (await deployment.call(2, 'status')).version === 2);
  const mistaken = await deployment.launch(4, 'mistaken');
  await mistaken.whenPrinted(/this release declares an index of 'users' on \(age, mail\)/);
  await Promise.all([deployment.deploy([3], 'second'), deployment.deploy([5], 'second')]);
  await deployment.deploy([1, 2], 'second');
  isLoading = false;
  await load;

  assertSameRows(await deployment.agreedRows([...VOTERS, 5]), expected);
  await assert.rejects(commands.setMail({ id: 0, mail: 'm1' }), /another row has/);
  assertSameRows(await deployment.restored(await deployment.backUp('late')), expected);
  assert.equal((await deployment.restored(early)).length, USER_COUNT);
});
