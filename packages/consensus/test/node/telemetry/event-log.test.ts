import assert from 'node:assert/strict';
import { test } from 'node:test';
import { UnreachableError } from '../../../src/base/errors.ts';
import { Events } from '../../../src/base/telemetry/events.ts';
import type { HealthReason } from '../../../src/base/telemetry/health-reason.ts';
import { EventLog } from '../../../src/node/telemetry/event-log.ts';
import { fakeEnvironment } from '../../support/fake-environment.ts';
import { basicNode } from '../../support/fake-node.ts';
import { RecordingLogger } from '../../support/fake-ports.ts';
import { FakeTime } from '../../support/fake-time.ts';

class Kit {
  readonly time = new FakeTime();
  readonly logger = new RecordingLogger();
  readonly events = new Events();
  reasons: HealthReason[] = [];
  readonly #log = new EventLog(
    fakeEnvironment(this.time, { logger: this.logger, events: this.events, config: { electionTimeoutMaxMs: 3000 } }),
    {
      source: { nodeId: 1, isLearner: () => false },
      health: { read: () => ({ ready: this.reasons.length === 0, reasons: this.reasons }) },
    },
  );

  /** Advances time, polling every second, and returns the lines written meanwhile. */
  async after(seconds: number): Promise<string[]> {
    for (let second = 0; second < seconds; second += 1) {
      await this.time.advance(1000);
      this.#log.endIntervals();
      this.#log.reportMissingLeader();
    }
    return this.logger.lines.splice(0).map(({ level, message }) => `${level} ${message}`);
  }
}

const error = new UnreachableError('b:1', 'connection refused');

test('logs a new leader and an unreachable peer at once', async () => {
  const kit = new Kit();
  kit.events.emit({ type: 'role-changed', role: 'candidate', term: 7, leaderId: null });
  kit.events.emit({ type: 'role-changed', role: 'follower', term: 7, leaderId: 3 });
  kit.events.emit({ type: 'peer-unreachable', peer: 2, error });
  assert.deepEqual(await kit.after(0), [
    'info node 1 is a follower of node 3 in term 7',
    `warn node 2 can't be reached: ${error.message}`,
  ]);
});

test('names a health reason by its code, when it begins and when it ends', async () => {
  const kit = new Kit();
  kit.events.emit({ type: 'reason-stated', reason: { code: 'DRAINING', message: 'the node is draining' } });
  kit.events.emit({ type: 'reason-withdrawn', code: 'DRAINING' });
  assert.deepEqual(await kit.after(0), ['info DRAINING: the node is draining', 'info DRAINING is over']);
});

test('logs no stack trace for an unreachable peer', () => {
  const kit = new Kit();
  kit.events.emit({ type: 'peer-unreachable', peer: 2, error });
  assert.deepEqual(kit.logger.lines[0]?.fields, { nodeId: 1, peer: 2 });
});

test('bounds the lines of a flapping peer, and ends with its latest state', async () => {
  const kit = new Kit();
  for (let time = 0; time < 100; time += 1) {
    kit.events.emit({ type: 'peer-unreachable', peer: 2, error });
    kit.events.emit({ type: 'peer-reachable', peer: 2 });
  }
  assert.equal((await kit.after(9)).length, 5);
  assert.deepEqual(await kit.after(1), ['info omitted 195 similar lines; the last, 10.0 s ago: node 2 is back']);
  assert.deepEqual(await kit.after(60), []);
});

test('stays bounded in a lasting storm on several subjects', async () => {
  const kit = new Kit();
  const lines: string[] = [];
  for (let term = 1; term <= 6000; term += 1) {
    kit.events.emit({ type: 'role-changed', role: 'follower', term, leaderId: 3 });
    kit.events.emit({ type: 'slow', what: 'disk', ms: term });
    kit.events.emit(
      term % 2 === 0 ? { type: 'peer-reachable', peer: 2 } : { type: 'peer-unreachable', peer: 2, error },
    );
    lines.push(...(await kit.after(term % 100 === 0 ? 1 : 0)));
  }
  assert.ok(lines.length <= 6 * 25, `${lines.length} lines in a minute`);
  const terms = lines.flatMap((line) => /in term (\d+)/.exec(line)?.[1] ?? []).map(Number);
  assert.deepEqual(
    terms,
    terms.toSorted((a, b) => a - b),
  );
  assert.equal(terms.at(-1), 6000);
});

test('logs each change at once, and an omitted line before any later one', async () => {
  const kit = new Kit();
  const fail = (key: string, attempt: number): void =>
    kit.events.emit({ type: 'effect-failed', effect: 'mail', key, attempt, isDead: attempt === 3, error });
  fail('a', 1);
  fail('a', 2);
  fail('b', 2);
  assert.equal((await kit.after(2)).length, 2);
  fail('a', 3);
  assert.deepEqual(await kit.after(60), [
    "warn 2.0 s ago: attempt 2 of the effect 'mail' failed; it will be retried (key 'b')",
    "error attempt 3 of the effect 'mail' failed; it is now a dead letter (key 'a')",
  ]);
});

test('does not log an election, but repeatedly logs a longer time without a leader', async () => {
  const kit = new Kit();
  kit.reasons = [{ code: 'NO_LEADER', message: 'no leader: look for voters that do not run' }];
  assert.deepEqual(await kit.after(6), []);
  kit.reasons = [];
  await kit.after(1);
  kit.reasons = [{ code: 'NO_LEADER', message: 'no leader: look for voters that do not run' }];
  const line = 'warn no leader: look for voters that do not run';
  assert.deepEqual(await kit.after(8), [`${line} (for 7000 ms)`]);
  assert.deepEqual(await kit.after(20), [`${line} (for 17000 ms)`, `${line} (for 27000 ms)`]);
});

test('summarizes the omitted lines before the node stops', async () => {
  const kit = new Kit();
  kit.events.emit({ type: 'peer-reachable', peer: 2 });
  kit.events.emit({ type: 'peer-reachable', peer: 2 });
  kit.events.emit({ type: 'stopped', error: new Error('no space') });
  assert.deepEqual((await kit.after(60)).slice(1), [
    'info 0.0 s ago: node 2 is back',
    'error the node stopped after a fatal error',
  ]);
});

test('describes a joint configuration as a change', async () => {
  const kit = new Kit();
  const membership = {
    configs: [
      [1, 2, 3],
      [1, 3],
    ],
    nodes: new Map([1, 2, 3].map((id) => [id, basicNode(id)])),
  };
  const stored = { logId: { term: 0, index: 1 }, membership: { ...membership, retainRemoved: false } };
  kit.events.emit({ type: 'membership-changed', isCommitted: true, membership: stored });
  assert.deepEqual(await kit.after(0), ['info the members are 1, 2, 3; the voters are changing from 1, 2, 3 to 1, 3']);
});

test('a message has the facts of its event, without the fields', async () => {
  const kit = new Kit();
  kit.events.emit({ type: 'slow', what: 'event-loop', ms: 39_000.2 });
  kit.events.emit({ type: 'timer-delayed', key: 'order-7', error });
  kit.events.emit({ type: 'states-differ', at: { term: 1, index: 2 }, checksums: new Map([[3, 'abc']]) });
  assert.match((await kit.after(1)).join(), /39000 ms.*key 'order-7'.*node 3 has checksum abc/);
});
