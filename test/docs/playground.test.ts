/** Does what docs/guide/playground.md suggests, on the model of the site's playground. */
import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { type NodeView, PlaygroundModel } from '../../site/playground/model.ts';
import { Random, TEST_SEED } from '../support/random.ts';

const ROUNDS_MAX = 2000;

describe('the playground', () => {
  test('elects a leader through a pre-vote and a vote, one message per step', () => {
    const model = new PlaygroundModel(TEST_SEED);
    const types = new Set<string | undefined>();
    for (let steps = 0; steps < ROUNDS_MAX && leaderOf(model) === undefined; steps += 1) {
      types.add(model.messages[0]?.text.split(' ')[0]);
      model.step();
    }
    types.delete(undefined);
    assert.deepEqual([...types], ['pre-vote-request', 'pre-vote-response', 'vote-request', 'vote-response']);
    assert.deepEqual(
      leaderOf(model)?.log.map(({ value }) => value),
      [''],
    );
  });

  test('commits a write when two followers have responded, and not with dropped messages', () => {
    const { model, leader } = startModel();
    assert.equal(model.propose((leader % 5) + 1), null);
    assert.equal(model.propose(leader), 'v1');
    const [first, second, ...others] = model.messages;
    for (const { envelope } of others) {
      model.drop(envelope);
    }
    const committed = [first, second].map((request) => {
      assert.ok(request);
      model.deliver(request.envelope);
      const response = model.messages.find(({ envelope }) => envelope.from === request.envelope.to);
      assert.ok(response);
      model.deliver(response.envelope);
      return committedOf(leaderOf(model));
    });
    assert.deepEqual(committed, ['', 'v1']);
    assert.equal(model.nodes.filter(({ log }) => log.at(-1)?.value === 'v1').length, 3);
  });

  test('replaces a crashed leader, which catches up after a restart', () => {
    const { model, leader } = startModel();
    model.toggleCrash(leader);
    assert.equal(model.propose(leader), null);
    runUntil(model, () => leaderOf(model) !== undefined);
    model.propose(leaderOf(model)?.id ?? 0);
    model.toggleCrash(leader);
    runUntil(model, () => model.nodes.every((node) => committedOf(node) === 'v1'));
  });

  test('replaces the entry of a leader that was cut off with a minority', () => {
    const { model, leader } = startModel();
    const minority = [leader, (leader % 5) + 1];
    for (const id of minority) {
      model.togglePartition(id);
    }
    model.propose(leader);
    const newLeader = (): NodeView | undefined => model.nodes.find((node) => node.role === 'leader' && !node.isCutOff);
    runUntil(model, () => newLeader() !== undefined);
    const holders = model.nodes.filter(({ log }) => log.some(({ value }) => value === 'v1'));
    assert.deepEqual(
      holders.map(({ id }) => id),
      minority.toSorted(),
    );
    model.propose(newLeader()?.id ?? 0);
    for (const id of minority) {
      model.togglePartition(id);
    }
    runUntil(model, () => model.nodes.every((node) => committedOf(node) === 'v2'));
  });

  test('commits nothing without a majority, and continues when it returns', () => {
    const { model, leader } = startModel();
    const crashed = model.nodes.filter(({ id }) => id !== leader).slice(1);
    for (const { id } of crashed) {
      model.toggleCrash(id);
    }
    model.propose(leader);
    runUntil(model, () => model.nowMs > 30_000);
    assert.deepEqual(model.nodes.map(committedOf), ['', '', '', '', '']);
    model.toggleCrash(crashed[0]?.id ?? 0);
    runUntil(model, () => committedOf(leaderOf(model)) === 'v1');
  });

  test('stays safe under random clicks, and recovers after all nodes have crashed', () => {
    const model = new PlaygroundModel(TEST_SEED);
    const random = new Random(TEST_SEED);
    for (let click = 0; click < 3000; click += 1) {
      const id = random.below(5) + 1;
      const { envelope } = model.messages[random.below(model.messages.length)] ?? {};
      const rare = random.pick([() => model.toggleCrash(id), () => model.togglePartition(id)]);
      const onMessage = () => envelope && (random.once(3) ? model.drop(envelope) : model.deliver(envelope));
      (random.once(40) ? rare : random.pick([() => model.round(), () => model.propose(id), onMessage]))();
    }
    for (const { id } of model.nodes.filter(({ role }) => role !== 'crashed')) {
      model.toggleCrash(id);
    }
    model.round();
    model.round();
    assert.ok(Number.isFinite(model.nowMs));
    for (const { id, isCutOff } of model.nodes) {
      model.toggleCrash(id);
      if (isCutOff) {
        model.togglePartition(id);
      }
    }
    runUntil(model, () => leaderOf(model) !== undefined);
    const value = model.propose(leaderOf(model)?.id ?? 0) ?? 'rejected';
    runUntil(model, () => model.nodes.every((node) => committedOf(node).endsWith(value)));
  });
});

/** Returns a model whose nodes have all committed the leader's first entry, with no message in flight. */
function startModel(): { readonly model: PlaygroundModel; readonly leader: number } {
  const model = new PlaygroundModel(TEST_SEED);
  runUntil(model, () => model.messages.length === 0 && model.nodes.every(({ log }) => log[0]?.isCommitted));
  return { model, leader: leaderOf(model)?.id ?? 0 };
}

function runUntil(model: PlaygroundModel, condition: () => boolean): void {
  for (let rounds = 0; !condition(); rounds += 1) {
    assert.ok(rounds < ROUNDS_MAX, `not reached: ${condition}`);
    model.round();
  }
}

function leaderOf(model: PlaygroundModel): NodeView | undefined {
  return model.nodes.find(({ role }) => role === 'leader');
}

/** Returns the committed values of a node, joined. */
function committedOf(node: NodeView | undefined): string {
  return node?.log.flatMap(({ value, isCommitted }) => (isCommitted ? value : [])).join('') ?? '';
}
