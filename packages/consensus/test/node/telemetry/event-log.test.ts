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
      this.#log.writeDelayed();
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

test('logs a flapping peer once in ten seconds, with its latest state', async () => {
  const kit = new Kit();
  for (let time = 0; time < 100; time += 1) {
    kit.events.emit({ type: 'peer-unreachable', peer: 2, error });
    kit.events.emit({ type: 'peer-reachable', peer: 2 });
  }
  assert.equal((await kit.after(9)).length, 1);
  assert.deepEqual(await kit.after(1), ['info node 2 is back']);
  assert.deepEqual(await kit.after(60), []);
});

test('does not log an election, but repeatedly logs a longer time without a leader', async () => {
  const kit = new Kit();
  kit.reasons = [{ code: 'NO_LEADER', message: 'no leader: look for voters that do not run' }];
  assert.deepEqual(await kit.after(6), []);
  kit.reasons = [];
  await kit.after(1);
  kit.reasons = [{ code: 'NO_LEADER', message: 'no leader: look for voters that do not run' }];
  const line = 'warn no leader: look for voters that do not run';
  assert.deepEqual(await kit.after(8), [line]);
  assert.deepEqual(await kit.after(20), [line, line]);
});

test('writes delayed lines when the node stops', async () => {
  const kit = new Kit();
  kit.events.emit({ type: 'peer-unreachable', peer: 2, error });
  kit.events.emit({ type: 'peer-reachable', peer: 2 });
  kit.events.emit({ type: 'stopped', error: new Error('no space') });
  assert.deepEqual((await kit.after(0)).slice(1).sort(), [
    'error the node stopped after a fatal error',
    'info node 2 is back',
  ]);
});

test('drops a delayed line whose condition has ended', async () => {
  const kit = new Kit();
  for (const reason of ['node 2', 'node 3']) {
    kit.events.emit({ type: 'waiting', for: [reason] });
  }
  const membership = { configs: [[1, 2, 3]], nodes: new Map([1, 2, 3].map((id) => [id, basicNode(id)])) };
  const stored = { logId: { term: 0, index: 1 }, membership: { ...membership, retainRemoved: false } };
  kit.events.emit({ type: 'membership-changed', isCommitted: true, membership: stored });
  assert.deepEqual(await kit.after(20), [
    'info waiting to form the cluster: node 2',
    'info the members are 1, 2, 3; the voters are 1, 2, 3',
  ]);
  kit.reasons = [{ code: 'NO_LEADER', message: 'no leader' }];
  assert.deepEqual(await kit.after(10), ['warn no leader']);
  kit.reasons = [];
  kit.events.emit({ type: 'role-changed', role: 'follower', term: 7, leaderId: 3 });
  assert.deepEqual(await kit.after(20), ['info node 1 is a follower of node 3 in term 7']);
});
