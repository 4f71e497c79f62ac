import assert from 'node:assert/strict';
import { rmSync } from 'node:fs';
import { test } from 'node:test';
import { freeAddresses } from '../../../test/support/free-addresses.ts';
import { storeNodeOf } from '../../../test/support/store-node.ts';
import { status } from '../src/grpc/status.ts';
import { Member } from '../src/member/member.ts';
import { checkHealthy } from '../src/member/member-changes.ts';
import type { MemberMessage } from '../src/wire/messages.ts';
import { quickDirectory } from './support/quick-directory.ts';
import { startMember, type TestMember } from './support/start-member.ts';

interface Reply {
  readonly code?: number;
  readonly header?: { readonly memberId: bigint };
  readonly leader?: bigint;
  readonly member?: MemberMessage;
  readonly members?: readonly MemberMessage[];
}

const call = ({ client }: TestMember, method: string, request: object): Promise<Reply> =>
  client.call(`Cluster.Member${method}`, request);
const list = (member: TestMember): Promise<Reply> => call(member, 'List', { linearizable: true });
const find = ({ members }: Reply, id?: bigint) => members?.find(({ ID }) => ID === id);
const peerUrls = async (count: number) => (await freeAddresses(count)).map((address) => `http://${address}`);

test('keeps the ID of a member from its addition to its removal, through any member', async (t) => {
  const [n1 = '', n2 = '', n3 = ''] = await peerUrls(3);
  // A short pause of the machine must not depose the leader, or make a voter count as unresponsive.
  const electionTimeoutMs = 2000;
  const first = await startMember(t, { name: 'n1', advertisePeerUrl: n1, electionTimeoutMs });
  const members = [first];
  const initialCluster: Record<string, string> = { n1 };
  const ids: (bigint | undefined)[] = [];
  // The steps of `kubeadm join`.
  for (const [name, url] of Object.entries({ n2, n3 })) {
    const ID = (await call(members.at(-1) ?? first, 'Add', { peerURLs: [url], isLearner: true })).member?.ID;
    assert.deepEqual(find(await list(first), ID), { ID, name: '', peerURLs: [url], clientURLs: [], isLearner: true });
    assert.equal((await call(first, 'Promote', { ID })).code, status.FAILED_PRECONDITION);
    initialCluster[name] = url;
    const added = await startMember(t, { name, initialCluster, initialClusterState: 'existing', electionTimeoutMs });
    const listed = await list(added);
    assert.deepEqual([listed.header?.memberId, find(listed, ID)?.name, find(listed, ID)?.isLearner], [ID, name, true]);
    assert.equal(find(await call(added, 'Promote', { ID }), ID)?.isLearner, false);
    members.push(added);
    ids.push(ID);
  }
  assert.equal(storeNodeOf(first.keys).voterCount(), 3);
  const [, second = first, third = first] = members;
  const removed = await call(third, 'Remove', { ID: ids[1] });
  assert.deepEqual(removed.members?.map(({ name }) => name).sort(), ['n1', 'n2']);
  assert.deepEqual((await list(second)).members, removed.members);
  assert.equal((await call(second, 'Remove', { ID: ids[1] })).code, status.NOT_FOUND);
});

test('remembers an added member across a restart, and promotes it at its updated URL', async (t) => {
  const [n1 = '', wrong = '', n2 = ''] = await peerUrls(3);
  const options = { name: 'n1', advertisePeerUrl: n1, dataDir: quickDirectory() };
  const before = await startMember(t, options);
  const ID = (await call(before, 'Add', { peerURLs: [wrong] })).member?.ID;
  await before.shutdown();
  const first = await startMember(t, options);
  t.after(() => rmSync(options.dataDir, { recursive: true }));
  assert.deepEqual(find(await call(first, 'Update', { ID, peerURLs: [n2] }), ID)?.peerURLs, [n2]);
  await startMember(t, { name: 'n2', initialCluster: { n1, n2 }, initialClusterState: 'existing' });
  await storeNodeOf(first.keys)
    .wait(60_000)
    .metrics(() => storeNodeOf(first.keys).voterCount() === 2);
  assert.equal(find(await list(first), ID)?.name, 'n2');
});

test('lists a member under its updated URL, before and after it restarts there', async (t) => {
  const [old = '', updated = '', other = ''] = await peerUrls(3);
  const dataDir = quickDirectory();
  const before = await startMember(t, { dataDir, advertisePeerUrl: old });
  const ID = (await list(before)).header?.memberId;
  await call(before, 'Add', { peerURLs: [other], isLearner: true });
  const update = (url: string) => call(before, 'Update', { ID, peerURLs: [url] });
  assert.equal((await update(other)).code, status.FAILED_PRECONDITION);
  assert.equal((await update('nonsense')).code, status.INVALID_ARGUMENT);
  assert.deepEqual(find(await update(updated), ID)?.peerURLs, [updated]);
  await before.shutdown();
  const after = await startMember(t, { dataDir, advertisePeerUrl: updated });
  t.after(() => rmSync(dataDir, { recursive: true }));
  assert.deepEqual(find(await list(after), ID)?.peerURLs, [updated]);
});

test('applies concurrent additions once each, without creating a revision', async (t) => {
  const [own = '', ...urls] = await peerUrls(4);
  const member = await startMember(t, { advertisePeerUrl: own });
  const replies = await Promise.all([...urls, ...urls].map((url) => call(member, 'Add', { peerURLs: [url] })));
  assert.equal(replies.filter(({ code }) => code === status.FAILED_PRECONDITION).length, 3);
  assert.deepEqual((await list(member)).members?.flatMap(({ peerURLs }) => peerURLs).sort(), [own, ...urls].sort());
  assert.equal(await member.keys.put('first', ''), 2);
});

test('counts several voters as healthy only after 5 s with a leader', () => {
  // Safe: the check reads only these fields.
  const memberOf = (voters: number[]) => ({ leaderlessAtMs: 0, node: { voterIds: () => voters } }) as unknown as Member;
  checkHealthy(memberOf([1]), 0);
  assert.throws(() => checkHealthy(memberOf([1, 2]), 4999), /unhealthy cluster/);
  checkHealthy(memberOf([1, 2]), 5000);
});

test('with the strict check, removes a member whose addition it has not applied yet', async (t) => {
  const [own = '', other = ''] = await peerUrls(2);
  const member = await startMember(t, { advertisePeerUrl: own, strictReconfigCheck: true });
  const ID = (await call(member, 'Add', { peerURLs: [other] })).member?.ID;
  t.mock.method(Member.prototype, 'members').mock.mockImplementationOnce(() => []);
  assert.equal((await call(member, 'Remove', { ID })).members?.length, 1);
  assert.equal((await call(member, 'Remove', { ID })).code, status.NOT_FOUND);
});

test('does not remove the last voter', async (t) => {
  const member = await startMember(t, { listenPeerUrls: ['http://127.0.0.1:0'] });
  assert.deepEqual(await call(member, 'Remove', { ID: (await list(member)).header?.memberId }), {
    code: status.FAILED_PRECONDITION,
    details: 'etcdserver: re-configuration failed due to not enough started members',
  });
});
