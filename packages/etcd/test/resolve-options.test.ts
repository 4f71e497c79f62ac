import assert from 'node:assert/strict';
import { mkdirSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { makeCertificate } from '../../consensus/test/network/http/self-signed.ts';
import type { EtcdOptions } from '../src/options.ts';
import { resolveOptions } from '../src/resolve-options.ts';
import { quickDirectory } from './support/quick-directory.ts';

test('begins as etcd does when nothing is said', () => {
  const { node, clientPorts, times } = resolveOptions({});
  assert.equal(times.requestMs, 7000);
  assert.deepEqual([node.address, node.peers, node.directory], ['localhost:2380', ['localhost:2380'], 'default.etcd']);
  assert.deepEqual(clientPorts, [{ host: 'localhost', port: 2379 }]);
});

test('refuses what would let strangers in, or can not be right', () => {
  const refused: readonly (readonly [EtcdOptions, RegExp])[] = [
    [{ listenClientUrls: ['http://0.0.0.0:2379'] }, /lets other machines in/],
    [{ listenClientUrls: ['https://0.0.0.0:2379'], certFile: 'c', keyFile: 'k' }, /lets other machines in/],
    [{ listenClientUrls: ['https://127.0.0.1:2379'] }, /needs a certFile/],
    [{ clientCertAuth: true }, /needs a trustedCaFile/],
    [{ listenClientUrls: ['localhost'] }, /must be a URL/],
    [{ name: 'n1', initialCluster: { n2: 'http://b:1' } }, /must have the URL of this member, n1/],
    [{ listenPeerUrls: ['http://0.0.0.0:1'] }, /must have the port under which peers find this member, 2380/],
    [{ advertisePeerUrl: 'http://10.0.0.1:2380' }, /lets other machines in/],
    [{ advertisePeerUrl: 'https://10.0.0.1:2380' }, /https with all of peerCertFile/],
    [{ advertisePeerUrl: 'http://a:1', initialCluster: { default: 'http://a:2' } }, /must be what initialCluster has/],
    [{ electionTimeoutMs: 100 }, /several times heartbeatIntervalMs/],
    [{ initialClusterState: 'existing', dataDir: 'not there' }, /needs the members of that cluster/],
    [{ watchProgressIntervalMs: 0 }, /must be at least 100 ms/],
  ];
  for (const [options, message] of refused) {
    assert.throws(() => resolveOptions(options), message);
  }
  const { clientPorts } = resolveOptions({ listenClientUrls: ['http://0.0.0.0:1'], allowUnauthenticated: true });
  assert.deepEqual(clientPorts, [{ host: '0.0.0.0', port: 1 }]);
});

test('lets peers of other machines in without certificates only when told so', () => {
  const { node } = resolveOptions({ advertisePeerUrl: 'http://10.0.0.1:2380', allowUnauthenticated: true });
  assert.deepEqual([node.authToken, resolveOptions({}).node.authToken], ['etcd-cluster', undefined]);
});

test('names files that are not what they should be', (t) => {
  const dataDir = quickDirectory();
  t.after(() => rmSync(dataDir, { recursive: true }));
  const file = (name: string, pem: string): string => {
    writeFileSync(join(dataDir, name), pem);
    return join(dataDir, name);
  };
  const { cert, key } = makeCertificate('member');
  const own = { advertisePeerUrl: 'https://a:1', peerCertFile: file('cert', cert), peerKeyFile: file('key', key) };
  mkdirSync(join(dataDir, 'member', 'snap'), { recursive: true });
  const refused: readonly (readonly [EtcdOptions, RegExp])[] = [
    [{ dataDir }, /has the files of etcd.*make-mirror/],
    // Without an authority of its own, it would take the certificates of all public ones.
    [own, /https with all of/],
    [{ ...own, peerKeyFile: undefined }, /peerKeyFile: is missing/],
    [{ ...own, peerKeyFile: file('other', makeCertificate('other').key) }, /with the key of peerCertFile/],
    [{ ...own, peerTrustedCaFile: own.peerKeyFile }, /peerTrustedCaFile .* a file with a certificate/],
  ];
  for (const [options, message] of refused) {
    assert.throws(() => resolveOptions(options), message);
  }
});

test('clients may be served at the usual port of a scheme, if the URL names it', () => {
  const { clientPorts } = resolveOptions({ listenClientUrls: ['http://127.0.0.1:80'] });
  assert.deepEqual(clientPorts, [{ host: '127.0.0.1', port: 80 }]);
  assert.throws(() => resolveOptions({ listenClientUrls: ['http://127.0.0.1'] }), /and a port/);
});
