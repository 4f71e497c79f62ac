import assert from 'node:assert/strict';
import { cp } from 'node:fs/promises';
import { describe, test } from 'node:test';
import { freeAddresses } from '../../../../test/support/free-addresses.ts';
import { temporaryDirectory } from '../../../../test/support/temporary-directory.ts';
import { IdentityError, MembershipError, PeerRefusedError, StorageError } from '../../src/base/errors.ts';
import { ConsensusClient } from '../../src/client/index.ts';
import { msgpackCodec } from '../../src/data/msgpack-codec.ts';
import { startNode } from '../../src/index.ts';
import { inspectStorage, verifyStorage } from '../../src/offline/inspect.ts';
import { recoverQuorum } from '../../src/offline/recover-quorum.ts';
import { addressOf, SILENT } from '../support/cluster.ts';
import { compact, contentOf, type KvNode, Workspace, write } from './durable-cluster.ts';

/** Resolves with the error of the first peer that the node rejects. */
async function firstRejection(node: KvNode): Promise<Error | null> {
  for await (const event of node.events()) {
    if (event.type === 'peer-refused') {
      return event.error;
    }
  }
  return null;
}

describe('recoverQuorum', () => {
  test('a recovered copy of a fenced node serves its state, and the original stays fenced', async (t) => {
    const workspace = await Workspace.prepare(t);
    const [first, second, third] = await workspace.three();
    // Safe: the state is a `Map`.
    (third.state() as Map<string, number>).set('wrong', 1);
    const isFenced = (node: KvNode): boolean => node.health().reasons.some(({ code }) => code === 'STATE_DIVERGED');
    while (!isFenced(third.node)) {
      await write(first.node, 1);
    }
    for (const { node } of [third, second, first]) {
      await node.shutdown();
    }
    const [directory, original] = [workspace.directory(3), `${workspace.directory(3)}-original`];
    await cp(directory, original, { recursive: true });

    const { plan } = await recoverQuorum({ directory, nodeId: 3 });
    assert.deepEqual([plan.verdict, plan.originalBackup], ['fenced', null]);
    const { node } = await workspace.start(3);
    await node.wait().state('leader');
    assert.equal(await node.read((state) => Object(state).get('wrong')), 1);
    assert.equal(isFenced(node), false);
    assert.equal((await recoverQuorum({ directory: original, nodeId: 3, dryRun: true })).plan.verdict, 'fenced');
  });

  test('keeps every entry of the survivor, which serves alone and rejects the old members', async (t) => {
    const workspace = await Workspace.prepare(t);
    const [first, second, third] = await workspace.three();
    await write(first.node, 100);
    const { lastLogIndex, clusterId } = first.node.metrics();
    await third.node.wait().appliedIndexAtLeast(lastLogIndex);
    for (const running of [first, second, third]) {
      await workspace.stop(running);
    }
    const before = await inspectStorage({ directory: workspace.directory(3), fromIndex: 1, limit: 1000 });

    const { plan, isDone } = await recoverQuorum({ directory: workspace.directory(3), nodeId: 3 });
    assert.equal(isDone, true);
    assert.deepEqual(plan.lostMembers, [1, 2]);
    assert.notEqual(plan.after.identity.clusterId, clusterId);
    assert.ok(plan.after.hardState.term > plan.before.hardState.term);

    const after = await inspectStorage({ directory: workspace.directory(3), fromIndex: 1, limit: 1000 });
    assert.deepEqual(after.entries.slice(0, -2), before.entries);
    assert.deepEqual(after.log.lastLogId, plan.after.lastLogId);
    assert.deepEqual(after.membership.committed, after.membership.effective);
    assert.equal(after.recovery?.clusterId, clusterId);
    assert.deepEqual((await verifyStorage({ directory: workspace.directory(3) })).issues, []);

    const survivor = await workspace.start(3);
    await survivor.node.wait().state('leader');
    assert.equal(survivor.state().get('k'), 100);
    await survivor.node.propose({ key: 'after', value: 1 });
    assert.deepEqual(survivor.node.voterIds(), [3]);
    assert.equal(survivor.node.metrics().clusterId, plan.after.identity.clusterId);

    // The lost nodes come back with their data. They form a majority of the old cluster.
    const rejection = firstRejection(survivor.node);
    const revived = await workspace.start(1);
    const other = await workspace.start(2);
    await revived.node.wait().metrics((m) => m.currentLeader !== null, 'a leader of the old cluster');
    await assert.rejects(survivor.node.addVoter(1, addressOf(1)), (error) => {
      return error instanceof PeerRefusedError && error.reason === 'cluster';
    });
    await survivor.node.propose({ key: 'after', value: 2 });
    assert.equal(revived.state().get('after'), undefined);

    // Both sides report the conflict until an operator resolves it.
    const advice =
      /was superseded, but node [12] still runs it.*find out which cluster has your writes.*stop node [12]/;
    assert.match((await rejection)?.message ?? '', advice);
    const leader = revived.node.isLeader() ? revived.node : other.node;
    const isSuperseded = (): boolean => leader.health().reasons.some(({ code }) => code === 'SUPERSEDED');
    await leader.wait().metrics(isSuperseded, 'the leader to report SUPERSEDED');
    await leader.removeMember(3);
    assert.equal(isSuperseded(), false);
    assert.deepEqual(survivor.node.health().reasons, []);
  });

  test('lets new members join the recovered node, from its log and from its snapshot', async (t) => {
    const workspace = await Workspace.prepare(t);
    const all = await workspace.three({ config: { maxInSnapshotLogToKeep: 0 } });
    await write(all[0].node, 40);
    await compact(all[0].node);
    await write(all[0].node, 5);
    for (const running of all) {
      await workspace.stop(running);
    }
    await recoverQuorum({ directory: workspace.directory(1), nodeId: 1 });
    const { node } = await workspace.start(1);
    await node.wait().state('leader');
    const fourth = await workspace.start(4);
    const fifth = await workspace.start(5);
    await node.addVoter(4, addressOf(4));
    await node.addVoter(5, addressOf(5));
    await write(node, 7);
    const { lastLogIndex } = node.metrics();
    for (const running of [fourth, fifth]) {
      await running.node.wait().appliedIndexAtLeast(lastLogIndex);
      assert.equal(running.state().get('k'), 7);
    }
    assert.deepEqual(node.voterIds(), [1, 4, 5]);
  });

  test('lets empty nodes join the recovered node under the IDs and addresses of lost members', async (t) => {
    const workspace = await Workspace.prepare(t);
    const all = await workspace.three();
    await write(all[0].node, 5);
    for (const running of all) {
      await workspace.stop(running);
    }
    await recoverQuorum({ directory: workspace.directory(1), nodeId: 1 });
    const { node } = await workspace.start(1);
    await node.wait().state('leader');
    for (const id of [2, 3]) {
      const empty = await workspace.start(id, { directory: workspace.at(`empty-${id}`) });
      await node.addVoter(id, addressOf(id));
      await write(node, id);
      await empty.node.wait().appliedIndexAtLeast(node.metrics().lastLogIndex);
      assert.deepEqual([empty.state().get('k'), empty.node.health().ready], [id, true]);
    }
    assert.deepEqual(node.voterIds(), [1, 2, 3]);
  });

  test('commits uncommitted entries, and lists them in the plan', async (t) => {
    const workspace = await Workspace.prepare(t);
    const [first, second, third] = await workspace.three();
    await write(first.node, 10);
    await Promise.all([workspace.stop(second), workspace.stop(third)]);
    const { lastLogIndex } = first.node.metrics();
    const proposal = first.node.propose({ key: 'lonely', value: 1 }, { timeoutMs: 300 }).catch(() => null);
    await first.node.wait().metrics((m) => m.lastLogIndex > lastLogIndex, 'the entry');
    await proposal;
    await workspace.stop(first);
    const { plan } = await recoverQuorum({ directory: workspace.directory(1), nodeId: 1 });
    assert.equal(plan.resurrected?.toIndex, plan.before.lastLogId.index + 1);
    assert.ok((plan.resurrected?.fromIndex ?? Number.NaN) <= lastLogIndex + 1);
    const survivor = await workspace.start(1);
    assert.equal(survivor.state().get('lonely'), 1);
  });

  test('changes nothing in a dry run, or if the plan is not confirmed', async (t) => {
    const workspace = await Workspace.prepare(t);
    const all = await workspace.three();
    await write(all[0].node, 10);
    for (const running of all) {
      await workspace.stop(running);
    }
    const directory = workspace.directory(2);
    const before = await contentOf(directory);
    const dry = await recoverQuorum({ directory, nodeId: 2, dryRun: true });
    assert.deepEqual([dry.isDone, dry.plan.after.lastLogId.index], [false, dry.plan.before.lastLogId.index + 2]);
    const plans: unknown[] = [];
    const declined = await recoverQuorum({
      directory,
      nodeId: 2,
      confirm: (plan) => {
        plans.push(plan);
        return false;
      },
    });
    assert.equal(declined.isDone, false);
    assert.deepEqual(plans, [declined.plan]);
    assert.deepEqual(await contentOf(directory), before);
  });

  test('rejects a running node, a wrong node ID, and a node that needs no recovery', async (t) => {
    const workspace = await Workspace.prepare(t);
    const [first, second, third] = await workspace.three();
    const directory = workspace.directory(1);
    await assert.rejects(recoverQuorum({ directory, nodeId: 1 }), (error) => {
      return error instanceof StorageError && /in use/.test(error.message);
    });
    for (const running of [first, second, third]) {
      await workspace.stop(running);
    }
    await assert.rejects(recoverQuorum({ directory, nodeId: 2 }), IdentityError);
    await recoverQuorum({ directory, nodeId: 1, address: 'elsewhere:1' });
    await assert.rejects(recoverQuorum({ directory, nodeId: 1, bumpIndex: 0 }), (error) => {
      return error instanceof MembershipError && /only voter/.test(error.message);
    });
    const { membership } = await inspectStorage({ directory });
    assert.equal(membership.effective.membership.nodes.get(1)?.addr, 'elsewhere:1');
    await assert.rejects(recoverQuorum({ directory: workspace.at('nowhere'), nodeId: 1 }), StorageError);
  });

  test('rejects a node that belongs to no cluster', async (t) => {
    const workspace = await Workspace.prepare(t);
    await workspace.stop(await workspace.start(1));
    await assert.rejects(recoverQuorum({ directory: workspace.directory(1), nodeId: 1 }), MembershipError);
  });

  test('changes nothing if it is aborted', async (t) => {
    const workspace = await Workspace.prepare(t);
    const all = await workspace.three();
    for (const running of all) {
      await workspace.stop(running);
    }
    const directory = workspace.directory(1);
    const before = await contentOf(directory);
    const reason = new Error('enough');
    await assert.rejects(recoverQuorum({ directory, nodeId: 1, signal: AbortSignal.abort(reason) }), reason);
    assert.deepEqual(await contentOf(directory), before);
  });

  test('skips an entry that no node can apply, and reports the discarded request', async (t) => {
    const workspace = await Workspace.prepare(t);
    const onApply = ({ key }: { readonly key: string }): void => {
      if (key === 'poison') {
        throw new Error('unknown request');
      }
    };
    const [first, second, third] = await workspace.three({ onApply });
    await write(first.node, 10);
    await assert.rejects(first.node.propose({ key: 'poison', value: 7 }));
    // The next leader commits it again, and stops as well.
    await Promise.any([second, third].map(({ node }) => node.wait().state('shutdown')));
    for (const running of [first, second, third]) {
      await workspace.stop(running);
    }
    const stopped: unknown = await workspace.start(1, { onApply }).catch((error: unknown) => error);
    const index = Number(/failed at entry \d+:(\d+): unknown request.* --skip-entry \1`/.exec(String(stopped))?.[1]);

    const directory = workspace.directory(1);
    await assert.rejects(recoverQuorum({ directory, nodeId: 1, skipEntry: index + 100 }), {
      name: 'RangeError',
      message: /the log ends at/,
    });
    const { plan } = await recoverQuorum({ directory, nodeId: 1, skipEntry: index });
    assert.equal(plan.skipped?.logId.index, index);
    assert.deepEqual(msgpackCodec().decodeRequest(plan.skipped.payload), { key: 'poison', value: 7 });
    assert.deepEqual((await verifyStorage({ directory })).issues, []);
    const { node, state } = await workspace.start(1, { onApply });
    await node.propose({ key: 'after', value: 1 });
    assert.deepEqual(
      [...state()],
      [
        ['k', 10],
        ['after', 1],
      ],
    );
    await compact(node);
    await workspace.stop({ node, state });
    await assert.rejects(recoverQuorum({ directory, nodeId: 1, skipEntry: index }), /the newest snapshot reaches/);
  });
});

test('a client that has reached the recovered cluster does not return to a node of the old one', async (t) => {
  const [oldAddress = '', newAddress = ''] = await freeAddresses(2);
  const [original, copy] = [temporaryDirectory(), temporaryDirectory()];
  const start = async (directory: string, address: string) => {
    const node = await startNode({
      id: 1,
      address,
      peers: [address],
      directory,
      logger: SILENT,
      initialState: (): string[] => [],
      apply: (lines, line: string) => lines.push(line),
    });
    t.after(() => node.shutdown());
    await node.read(() => undefined);
    node.onCall(() => null);
    return node;
  };
  await (await start(original, oldAddress)).shutdown();
  await cp(original, copy, { recursive: true });
  await recoverQuorum({ directory: copy, nodeId: 1, address: newAddress });
  const [old, recovered] = [await start(original, oldAddress), await start(copy, newAddress)];
  const client = new ConsensusClient<string, number>({ endpoints: [oldAddress, newAddress] });
  t.after(() => client.close());
  await client.propose('before');
  await client.call(null, { address: newAddress });
  await recovered.shutdown();

  await assert.rejects(client.propose('after', { timeoutMs: 1000 }));
  assert.deepEqual(await old.read((lines) => [...lines]), ['before']);
});
