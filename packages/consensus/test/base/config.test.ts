import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { MemHub } from '../../src/adapters/network/memory/index.ts';
import {
  type ConsensusConfig,
  DEFAULT_CONFIG,
  NODE_TUNING,
  resolveConfig,
  resolveNodeConfig,
} from '../../src/base/config.ts';
import { ConfigError } from '../../src/base/errors.ts';
import { withTuning } from '../../src/base/tuning.ts';
import { checkNode } from '../../src/node/membership/node-info.ts';

function problemsOf(config: object): string[] {
  try {
    // A JavaScript caller can pass anything.
    resolveConfig(config as Partial<ConsensusConfig>);
  } catch (error) {
    assert.ok(error instanceof ConfigError);
    assert.ok(error.problems.every(({ field, rule }) => rule.length > 0 && error.message.includes(field)));
    return error.problems.map(({ field }) => field).sort();
  }
  return [];
}

test('uses the defaults for omitted fields', () => {
  assert.deepEqual(resolveConfig(), DEFAULT_CONFIG);
  const config = resolveConfig({ heartbeatIntervalMs: 100, clusterName: 'mine' });
  assert.deepEqual(config, { ...DEFAULT_CONFIG, heartbeatIntervalMs: 100, clusterName: 'mine' });
  assert.ok(Object.isFrozen(config));
});

test('lists invalid values, unknown fields and conflicts in one error', () => {
  const config = {
    maxPayloadEntries: 0,
    clusterName: '',
    snapshotChunkBytes: 'yes',
    clockDriftBound: 1,
    heartBeatInterval: 5,
    electionTimeoutMinMs: 4000,
    maxRequestBytes: 100,
    maxUncommittedBytes: 50,
  };
  assert.deepEqual(problemsOf(config), [
    'clockDriftBound',
    'clusterName',
    'electionTimeoutMinMs',
    'heartBeatInterval',
    'maxPayloadEntries',
    'maxRequestBytes',
    'snapshotChunkBytes',
  ]);
});

test('rejects sizes that may not fit in a frame', () => {
  for (const [field, maxMib] of Object.entries({ maxRequestBytes: 31, maxPayloadBytes: 16, snapshotChunkBytes: 16 })) {
    assert.deepEqual(problemsOf(withTuning({ [field]: maxMib * 2 ** 20 })), []);
    assert.deepEqual(problemsOf(withTuning({ [field]: maxMib * 2 ** 20 + 1 })), [field]);
  }
});

test('accepts tuning parameters only through withTuning', () => {
  assert.deepEqual(problemsOf(NODE_TUNING), Object.keys(NODE_TUNING).sort());
  assert.equal(resolveNodeConfig({ ...withTuning({ checkQuorum: false }) }).checkQuorum, false);
});

test('does not also report an invalid field as a conflict', () => {
  assert.deepEqual(problemsOf({ electionTimeoutMinMs: -1 }), ['electionTimeoutMinMs']);
  assert.deepEqual(problemsOf({ electionTimeoutMaxMs: Number.NaN }), ['electionTimeoutMaxMs']);
});

test('rejects strings, null, and negative or non-finite values in every numeric field', () => {
  const numbers = Object.entries(DEFAULT_CONFIG).filter(([, value]) => typeof value === 'number');
  assert.ok(numbers.length > 10);
  for (const [field] of numbers) {
    for (const value of ['5', Number.NaN, Number.POSITIVE_INFINITY, -1, null]) {
      assert.ok(problemsOf({ [field]: value }).includes(field), `${field} = ${String(value)} passes`);
    }
  }
});

test('reports the field, value and rule of each problem', () => {
  assert.throws(
    () => resolveConfig({ heartbeatIntervalMs: 1500 }),
    (error) => {
      assert.ok(error instanceof ConfigError);
      const [problem] = error.problems;
      assert.deepEqual([problem?.field, problem?.value], ['heartbeatIntervalMs', 1500]);
      assert.match(problem?.rule ?? '', /less than electionTimeoutMinMs \(1500\)/);
      return true;
    },
  );
});

describe('configuration', () => {
  test('has the same defaults as the Rust crate', () => {
    const { electionTimeoutMinMs, electionTimeoutMaxMs, heartbeatIntervalMs, ...rest } = resolveConfig();
    assert.deepEqual([electionTimeoutMinMs, electionTimeoutMaxMs, heartbeatIntervalMs], [1500, 3000, 200]);
    assert.deepEqual(
      [rest.snapshotLogsSinceLast, rest.maxPayloadEntries, rest.maxInSnapshotLogToKeep],
      [10_000, 300, 1000],
    );
    assert.deepEqual([rest.clusterName, rest.rpcTimeoutMs, rest.snapshotTimeoutMs], ['zlayer', 5000, 60_000]);
    assert.deepEqual(resolveConfig({}), DEFAULT_CONFIG);
  });

  test('rejects contradictory timeouts', () => {
    assert.deepEqual(problemsOf({ electionTimeoutMinMs: 1000, electionTimeoutMaxMs: 700 }), ['electionTimeoutMinMs']);
    assert.deepEqual(problemsOf({ electionTimeoutMinMs: 1000, electionTimeoutMaxMs: 1000 }), ['electionTimeoutMinMs']);
    const slowHeartbeat = { electionTimeoutMinMs: 1000, electionTimeoutMaxMs: 2000, heartbeatIntervalMs: 1500 };
    assert.deepEqual(problemsOf(slowHeartbeat), ['heartbeatIntervalMs']);
    assert.deepEqual(problemsOf({ maxPayloadEntries: 0 }), ['maxPayloadEntries']);
  });

  test('marks a string value as a string in error messages', () => {
    const given = { maxPayloadEntries: '300', heartbeatIntervalMs: Number(undefined), clusterName: undefined };
    assert.throws(() => resolveConfig(given as unknown as Partial<ConsensusConfig>), {
      message: /heartbeatIntervalMs = NaN: .*maxPayloadEntries = "300" \(a string\): /,
    });
    assert.throws(
      () => checkNode(new MemHub().network('a:1'), '1' as unknown as number, 'a:1'),
      /a node ID must be a positive safe integer, not "1" \(a string\)/,
    );
  });

  test('gives a field that is undefined its default, and still rejects an unknown one', () => {
    const unset = Object.fromEntries(Object.keys(DEFAULT_CONFIG).map((field) => [field, undefined]));
    assert.deepEqual(resolveConfig({ ...unset, clusterName: undefined }), DEFAULT_CONFIG);
    assert.throws(() => resolveConfig(Object({ clustername: undefined })), { code: 'CONFIG' });
  });

  test('freezes the resolved configuration', () => {
    assert.ok(Object.isFrozen(resolveConfig({ heartbeatIntervalMs: 100 })));
  });
});
