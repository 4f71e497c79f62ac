import assert from 'node:assert/strict';
import { test } from 'node:test';
import { readFlags, withFlags } from '../src/cli/flags.ts';

test('takes the flags of etcd, as Go writes them', () => {
  const args = [
    '--name',
    'n1',
    '-data-dir=d',
    '--initial-cluster',
    'n1=http://a:1,n2=http://b:2',
    '--client-cert-auth',
  ];
  assert.deepEqual(readFlags([...args, '--heartbeat-interval=100', '--pre-vote=true', '--logger', 'zap'], {}), {
    options: {
      name: 'n1',
      dataDir: 'd',
      initialCluster: { n1: 'http://a:1', n2: 'http://b:2' },
      clientCertAuth: true,
      heartbeatIntervalMs: 100,
    },
    commands: [],
    withoutEffect: ['--pre-vote', '--logger'],
  });
});

test('takes its variables, which count less than flags', () => {
  const environment = {
    ETCD_NAME: 'n1',
    ETCD_DATA_DIR: 'd',
    ETCD_ALLOW_UNAUTHENTICATED: 'true',
    ETCD_VERSION: '3',
    HOME: '/',
  };
  const { options, withoutEffect } = readFlags(['--name=n2'], environment);
  assert.deepEqual(options, { name: 'n2', dataDir: 'd', allowUnauthenticated: true });
  assert.deepEqual(withoutEffect, ['ETCD_VERSION']);
});

test('names what it does not know or can not read', () => {
  const refused: readonly (readonly [string, RegExp])[] = [
    ['--wal-dir=w', /--wal-dir is not known/],
    ['start', /start is no flag/],
    ['--name --data-dir=d', /--name needs a value/],
    ['--initial-cluster=n1=http://a:1,n1=http://b:1', /a name or a URL twice/],
    ['--auto-compaction-mode=daily --auto-compaction-retention=1', /periodic or revision, not daily/],
    ['--name', /--name needs a value/],
    ['--client-cert-auth=yes', /true or false, not yes/],
    ['--election-timeout=1s', /whole number of milliseconds, not 1s/],
    ['--initial-cluster=http://a:1', /NAME=URL,NAME=URL/],
  ];
  for (const [arg, message] of refused) {
    assert.throws(() => readFlags(arg.split(' '), {}), message);
  }
});

test('reads what is kept of old revisions as etcd does', () => {
  const kept = (retention: string, ...more: string[]) =>
    readFlags(['--auto-compaction-retention', retention, ...more], {}).options;
  assert.deepEqual(
    [kept('2'), kept('5m'), kept('0'), kept('2', '--auto-compaction-mode=revision')],
    [{ keptRevisionsMs: 7_200_000 }, { keptRevisionsMs: 300_000 }, {}, { keptRevisions: 2 }],
  );
});

test('takes flags by the names that they had as experiments', () => {
  const { options } = readFlags(['--experimental-watch-progress-notify-interval=5s'], {});
  assert.deepEqual(options, { watchProgressIntervalMs: 5000 });
});

test('speaks of flags where an error speaks of options', () => {
  assert.equal(
    withFlags('wrong: listenPeerUrls = "dataDir": see initialCluster and addVoter'),
    'wrong: --listen-peer-urls = "dataDir": see --initial-cluster and addVoter',
  );
});

test('refuses variables without which it would let others in, or be another cluster', () => {
  const names = ['CLIENT_CRL_FILE', 'PEER_CERT_ALLOWED_CN', 'TLS_MIN_VERSION', 'CONFIG_FILE', 'DISCOVERY_SRV'];
  for (const name of [...names, 'FORCE_NEW_CLUSTER']) {
    assert.throws(() => readFlags([], { [`ETCD_${name}`]: 'true' }), new RegExp(`ETCD_${name} .* unset it`));
  }
  const harmless = { ETCD_FORCE_NEW_CLUSTER: 'False', ETCD_PEER_CRL_FILE: '', ETCD_DISCOVERY_FALLBACK: 'proxy' };
  assert.deepEqual(readFlags([], harmless).withoutEffect, Object.keys(harmless));
});

test('reads variables as etcd does: switches as Go spells them, and the names of experiments', () => {
  const environment = {
    ETCD_CLIENT_CERT_AUTH: 'True',
    ETCD_ALLOW_UNAUTHENTICATED: '0',
    ETCD_EXPERIMENTAL_WATCH_PROGRESS_NOTIFY_INTERVAL: '5s',
  };
  assert.deepEqual(readFlags([], environment).options, {
    clientCertAuth: true,
    allowUnauthenticated: false,
    watchProgressIntervalMs: 5000,
  });
});
