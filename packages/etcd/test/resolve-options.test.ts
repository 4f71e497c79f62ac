import assert from 'node:assert/strict';
import { mkdirSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { makeCertificate } from '../../consensus/test/adapters/network/http/self-signed.ts';
import { withAutoTls } from '../src/start/auto-tls.ts';
import { resolveOptions } from '../src/start/resolve-options.ts';
import type { EtcdOptions } from '../src/wire/options.ts';
import { quickDirectory } from './support/quick-directory.ts';

test("uses etcd's defaults", () => {
  const { node, clientPorts, times } = resolveOptions({});
  assert.equal(times.requestMs, 7000);
  assert.deepEqual([node.address, node.peers, node.directory], ['localhost:2380', ['localhost:2380'], 'default.etcd']);
  assert.deepEqual(clientPorts, [{ endpoint: { host: 'localhost', port: 2379 }, allowedHosts: [] }]);
});

test('rejects insecure and inconsistent options', () => {
  const rejected: readonly (readonly [EtcdOptions, RegExp])[] = [
    [{ listenClientUrls: ['http://0.0.0.0:2379'] }, /reachable from other machines/],
    [{ listenClientUrls: ['https://0.0.0.0:2379'], certFile: 'c', keyFile: 'k' }, /reachable from other machines/],
    [{ listenClientUrls: ['https://127.0.0.1:2379'] }, /requires certFile/],
    [{ clientCertAuth: true }, /requires trustedCaFile/],
    [{ listenClientUrls: ['localhost'] }, /must be an http or https URL/],
    [{ name: 'n1', initialCluster: { n2: 'http://b:1' } }, /must include this member, n1/],
    [{ listenPeerUrls: ['http://0.0.0.0:1'] }, /or include the port of this member's peer URL, 2380/],
    [{ advertisePeerUrl: 'http://10.0.0.1:2380' }, /reachable from other machines/],
    [{ advertisePeerUrl: 'https://10.0.0.1:2380' }, /https with all of peerCertFile/],
    [
      { advertisePeerUrl: 'http://a:1', initialCluster: { default: 'http://a:2' } },
      /must match the URL of default in initialCluster/,
    ],
    [{ electionTimeoutMs: 100 }, /several times heartbeatIntervalMs/],
    [{ initialClusterState: 'existing', dataDir: 'not there' }, /requires the members of that cluster/],
    [{ watchProgressIntervalMs: 0 }, /must be at least 100 ms/],
  ];
  for (const [options, message] of rejected) {
    assert.throws(() => resolveOptions(options), message);
  }
  const { clientPorts } = resolveOptions({ listenClientUrls: ['http://0.0.0.0:1'], allowUnauthenticated: true });
  assert.deepEqual(clientPorts, [{ endpoint: { host: '0.0.0.0', port: 1 } }]);
});

test('accepts remote peers without certificates only with allowUnauthenticated', () => {
  const { node } = resolveOptions({ advertisePeerUrl: 'http://10.0.0.1:2380', allowUnauthenticated: true });
  assert.deepEqual(
    [node.authToken, resolveOptions({}).node.authToken],
    ['initial-cluster-token=etcd-cluster', undefined],
  );
});

test('names missing and invalid files', (t) => {
  const dataDir = quickDirectory();
  t.after(() => rmSync(dataDir, { recursive: true }));
  const file = (name: string, pem: string): string => {
    writeFileSync(join(dataDir, name), pem);
    return join(dataDir, name);
  };
  const { cert, key } = makeCertificate('member');
  const own = { advertisePeerUrl: 'https://a:1', peerCertFile: file('cert', cert), peerKeyFile: file('key', key) };
  const [alone, withRoot] = [makeCertificate('absent'), { cert, key }].map((issuer, at) =>
    makeCertificate(`authority ${at}`, undefined, { issuer }),
  );
  const mixed = file('mixed', `${alone?.cert}${withRoot?.cert}${cert}`);
  mkdirSync(join(dataDir, 'member', 'snap'), { recursive: true });
  const rejected: readonly (readonly [EtcdOptions, RegExp])[] = [
    [{ dataDir }, /contains etcd's own data files.*make-mirror/],
    // Without its own CA, the member would trust all public CAs.
    [own, /https with all of/],
    [{ ...own, peerKeyFile: undefined }, /peerKeyFile: is required/],
    [{ ...own, peerKeyFile: file('other', makeCertificate('other').key) }, /contains the key of peerCertFile/],
    [{ ...own, peerTrustedCaFile: own.peerKeyFile }, /peerTrustedCaFile: .*key contains no PEM certificate/],
    [{ ...own, peerTrustedCaFile: mixed }, /peerTrustedCaFile .* 'CN=authority 0' without its root/],
  ];
  for (const [options, message] of rejected) {
    assert.throws(() => resolveOptions(options), message);
  }
});

test('allows the default port of a scheme for clients if the URL states it', () => {
  const { clientPorts } = resolveOptions({ listenClientUrls: ['http://127.0.0.1:80'] });
  assert.deepEqual(clientPorts, [{ endpoint: { host: '127.0.0.1', port: 80 }, allowedHosts: [] }]);
  assert.throws(() => resolveOptions({ listenClientUrls: ['http://127.0.0.1'] }), /with a port/);
});

test('does not leave the peer port open when clients need a certificate', () => {
  const trustedCaFile = 'ca.pem';
  const initialCluster = { default: 'http://localhost:1', other: 'http://localhost:2' };
  assert.throws(() => resolveOptions({ trustedCaFile, initialCluster }), /requires peerCertFile/);
  const [first, second] = [1, 2].map(() => resolveOptions({ trustedCaFile }).node.authToken);
  assert.match(String(first), /^[\da-f-]{36}$/);
  assert.notEqual(first, second, 'a single member gets a token that nobody knows');
});

test('rejects generated peer certificates with client certificates, or on a port for other machines', async (t) => {
  const dataDir = quickDirectory();
  t.after(() => rmSync(dataDir, { recursive: true }));
  const common = { dataDir, peerAutoTls: true, advertisePeerUrl: 'https://127.0.0.1:2380' };
  for (const [options, message] of [
    [{ trustedCaFile: 'ca.pem' }, /as trustedCaFile requires/],
    [{ listenPeerUrls: ['https://0.0.0.0:2380'] }, /peers on other machines/],
  ] as const) {
    await assert.rejects(withAutoTls({ ...common, ...options }), { code: 'CONFIG', message });
  }
});

test('listens for peers on another port than it advertises', () => {
  assert.deepEqual(resolveOptions({ listenPeerUrls: ['http://127.0.0.1:1'] }).peerPorts, [
    { host: '127.0.0.1', port: 1 },
  ]);
});
