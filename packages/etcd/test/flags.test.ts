import assert from 'node:assert/strict';
import { test } from 'node:test';
import { readFlags, withFlags } from '../src/cli/flags.ts';

test("parses etcd's flags in Go's syntax", () => {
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

test('reads environment variables, which flags override', () => {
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

test('names unknown flags and invalid values', () => {
  const rejected: readonly (readonly [string, RegExp])[] = [
    ['--wal-dir=w', /unknown flag --wal-dir/],
    ['start', /start is not a flag/],
    ['--name --data-dir=d', /--name requires a value/],
    ['--initial-cluster=n1=http://a:1,n1=http://b:1', /duplicate name or URL/],
    ['--auto-compaction-mode=daily --auto-compaction-retention=1', /periodic or revision, not daily/],
    ['--name', /--name requires a value/],
    ['--log-level --client-cert-auth', /--log-level requires a value/],
    ['--log-level -client-cert-auth', /--log-level requires a value/],
    ['--client-cert-auth=yes', /true or false, not yes/],
    ['--election-timeout=1s', /integer number of milliseconds, not 1s/],
    ['--initial-cluster=http://a:1', /NAME=URL,NAME=URL/],
  ];
  for (const [arg, message] of rejected) {
    assert.throws(() => readFlags(arg.split(' '), {}), message);
  }
});

test('parses the compaction retention as etcd does', () => {
  const parse = (retention: string, ...more: string[]) =>
    readFlags(['--auto-compaction-retention', retention, ...more], {}).options;
  assert.deepEqual(
    [parse('2'), parse('5m'), parse('0'), parse('2', '--auto-compaction-mode=revision')],
    [{ retentionMs: 7_200_000 }, { retentionMs: 300_000 }, {}, { retainedRevisions: 2 }],
  );
});

test('accepts flags with the experimental- prefix', () => {
  const { options } = readFlags(['--experimental-watch-progress-notify-interval=5s'], {});
  assert.deepEqual(options, { watchProgressIntervalMs: 5000 });
});

test('replaces option names with flags in error messages', () => {
  assert.equal(
    withFlags('wrong: listenPeerUrls = "dataDir": see initialCluster and addVoter'),
    'wrong: --listen-peer-urls = "dataDir": see --initial-cluster and addVoter',
  );
});

test('rejects unsupported variables that affect access control or cluster identity', () => {
  const names = ['CLIENT_CRL_FILE', 'PEER_CERT_ALLOWED_CN', 'TLS_MIN_VERSION', 'CONFIG_FILE', 'DISCOVERY_SRV'];
  for (const name of [...names, 'FORCE_NEW_CLUSTER']) {
    assert.throws(() => readFlags([], { [`ETCD_${name}`]: 'true' }), new RegExp(`ETCD_${name} .* unset it`));
  }
  const harmless = { ETCD_FORCE_NEW_CLUSTER: 'False', ETCD_PEER_CRL_FILE: '', ETCD_DISCOVERY_FALLBACK: 'proxy' };
  assert.deepEqual(readFlags([], harmless).withoutEffect, Object.keys(harmless));
});

test("accepts Go's boolean spellings and the experimental prefix in variables", () => {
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

test('reads the options of JSON Web Tokens, and rejects unknown ones', () => {
  const read = (value: string) => readFlags([`--auth-token=${value}`], {}).options;
  assert.deepEqual(read('simple'), {});
  assert.deepEqual(read('jwt,pub-key=a,priv-key=b,sign-method=RS256,ttl=3s'), {
    jwt: { signMethod: 'RS256', publicKeyFile: 'a', privateKeyFile: 'b', ttlMs: 3000 },
  });
  for (const value of ['jwt', 'other,sign-method=RS256', 'jwt,sign-method=RS256,audience=a']) {
    assert.throws(() => read(value), /must be simple, or jwt/);
  }
});

test('a command that is switched off does not run', () => {
  const commandsOf = (...args: string[]) => readFlags(args, {}).commands;
  assert.deepEqual(commandsOf('--demo=false', '--version=0', '--help=false'), []);
  assert.deepEqual([commandsOf('--demo'), commandsOf('--version=true')], [['demo'], ['version']]);
  assert.throws(() => commandsOf('--demo=no'), /--demo must be true or false/);
});
