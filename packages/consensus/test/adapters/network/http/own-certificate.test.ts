/** A node checks its own certificate, keeps a working one, and warns of a wrong one. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { ConnectionOptions, SecureContextOptions } from 'node:tls';
import { freeAddresses } from '../../../../../../test/support/free-addresses.ts';
import { REAL_TIME_CONFIG } from '../../../../../../test/support/real-time.ts';
import { until } from '../../../../../../test/support/until.ts';
import { neverAborted } from '../../../../../testing/src/conformance/network/fixture.ts';
import { type CertificateUse, certificateProblem } from '../../../../src/adapters/network/http/own-certificate.ts';
import { TlsRotation } from '../../../../src/adapters/network/http/tls.ts';
import { type ConsensusNode, createNode } from '../../../../src/index.ts';
import { SILENT } from '../../../support/cluster.ts';
import { FakeTime } from '../../../support/fake-time.ts';
import { type Certificate, makeCertificate } from './self-signed.ts';

const [authority, otherAuthority] = [makeCertificate('authority'), makeCertificate('other')];
const NOW_MS = Date.UTC(2030, 0);
const USE: CertificateUse = {
  clusterName: 'zlayer',
  nodeId: 1,
  address: '127.0.0.1:9000',
  hasPeers: true,
  isServed: true,
  hasAuthToken: false,
  hasCredentials: true,
};

function issue(name: string | null, options: Parameters<typeof makeCertificate>[2] = {}): Certificate {
  const uri = name === null ? undefined : `zlayer-consensus:/${name}`;
  return makeCertificate('node', uri, { issuer: authority, isLeaf: true, ...options });
}

const right = issue('zlayer/1');
const unnamed = issue(null);
const serverOnly = issue('zlayer/1', { isServerOnly: true });
const clientOnly = issue('zlayer/1', { isClientOnly: true });
const foreign = issue('zlayer/1', { issuer: otherAuthority });
const intermediate = makeCertificate('intermediate', undefined, { issuer: authority });
const indirect = issue('zlayer/1', { issuer: intermediate });
const expired = makeCertificate('expired', undefined, { issuer: authority, hasExpired: true });
const belowExpired = issue('zlayer/1', { issuer: expired });
const trustedForm = authority.cert.replaceAll('CERTIFICATE', 'TRUSTED CERTIFICATE');
const REMOTE = { address: 'node-1.example:9000' };

const CASES: readonly (readonly [string, ConnectionOptions, Partial<CertificateUse>, RegExp | null])[] = [
  ['a right certificate', right, {}, null],
  ['an expired one', issue('zlayer/1', { hasExpired: true }), { hasPeers: false }, /valid only from .* to .*2020/],
  ['that of another node', issue('zlayer/2'), { hasAuthToken: true }, /node 2 .* URI:zlayer-consensus:\/zlayer\/1$/],
  ['that of another cluster', issue('orders/1'), {}, /the cluster "orders"/],
  ['one without a name', unnamed, {}, /lacks the alternative name URI:zlayer-consensus:\/zlayer\/1$/],
  ['one without a name on another machine', unnamed, { ...REMOTE, hasCredentials: false }, /lacks the alternative/],
  ['one without a name, with a token', unnamed, { hasAuthToken: true }, null],
  ['one without a name on loopback, without credentials', unnamed, { hasCredentials: false }, null],
  ['one without a name on a node without peers', unnamed, { hasPeers: false }, null],
  ['one for servers only', serverOnly, {}, /serverAuth and clientAuth/],
  ['one for servers only on a node without peers', serverOnly, { hasPeers: false }, null],
  [
    "one for servers only, with a token and the application's server",
    serverOnly,
    { isServed: false, hasAuthToken: true },
    null,
  ],
  ['one for clients only', clientOnly, {}, /serverAuth and clientAuth/],
  ["one for clients only, with the application's server", clientOnly, { isServed: false }, null],
  ['one for another host', right, REMOTE, /does not name node-1.example/],
  ['one for another host, with a servername', { ...right, servername: 'localhost' }, REMOTE, null],
  ["one for another host, with the application's server", right, { ...REMOTE, isServed: false }, null],
  ['one of another issuer', foreign, {}, /its issuer is not among/],
  ['one that comes with its intermediate authority', { cert: indirect.cert + intermediate.cert }, {}, null],
  [
    'one that comes with the intermediate of others',
    { cert: foreign.cert + intermediate.cert },
    {},
    /its issuer is not/,
  ],
  ['one whose intermediate has expired', { cert: belowExpired.cert + expired.cert }, {}, /append a valid intermediate/],
  ['a self-signed one, which its peers may list', makeCertificate('self', 'zlayer-consensus:/zlayer/1'), {}, null],
  ['one that lacks its intermediate authority', indirect, {}, /its issuer is not among/],
  ['one whose issuer is a TRUSTED CERTIFICATE', { ...right, ca: [otherAuthority.cert, trustedForm] }, {}, null],
];

for (const [name, options, use, expected] of CASES) {
  test(`${expected === null ? 'accepts' : 'finds the problem of'} ${name}`, () => {
    const problem = certificateProblem({ ca: authority.cert, ...options }, { ...USE, ...use }, NOW_MS);
    assert.match(problem ?? 'accepted', expected ?? /^accepted$/);
  });
}

test('keeps a working certificate, but still removes an authority, and loads the new one once the old one is invalid too', () => {
  const time = new FakeTime();
  let options: SecureContextOptions = { ...right, ca: [authority.cert, otherAuthority.cert] };
  const rotation = new TlsRotation({
    source: () => options,
    needsCa: true,
    problemOf: (loaded, wallMs) => certificateProblem(loaded, USE, wallMs),
    logger: SILENT,
    clock: { wallMs: () => NOW_MS },
    timers: time,
  });
  rotation.start(neverAborted());
  const renew = (renewed: SecureContextOptions): SecureContextOptions => {
    options = renewed;
    time.tick(3000);
    return rotation.current;
  };
  const kept = renew({ ...foreign, ca: authority.cert });
  assert.deepEqual([kept.cert, kept.key, kept.ca], [right.cert, right.key, authority.cert]);
  assert.match(rotation.problem ?? '', /previous ones remain in use: the new certificate would be refused: its issuer/);
  // The authority arrives after its certificate.
  assert.equal(renew({ ...foreign, ca: [authority.cert, otherAuthority.cert] }).cert, foreign.cert);
  assert.equal(rotation.problem, null);
  // The previous certificate is no longer trusted, so there is nothing to keep.
  assert.equal(renew({ ...unnamed, ca: authority.cert }).cert, unnamed.cert);
  assert.match(rotation.problem ?? '', /in use is wrong: it lacks/);
});

test('a cluster keeps accepting writes after a wrong renewal, and a node that starts with it warns', async (t) => {
  const peers = await freeAddresses(2);
  const certificates = [right, issue('zlayer/2')];
  const start = async (index: number) => {
    const node = await createNode({
      id: index + 1,
      address: peers[index] ?? '',
      peers,
      directory: null,
      tls: () => ({ ...certificates[index], ca: authority.cert }),
      credentials: { operator: { role: 'admin', certificate: 'operator' } },
      config: REAL_TIME_CONFIG,
      logger: SILENT,
      initialState: () => ({ count: 0 }),
      apply: (state, by: number) => state.count + by,
    });
    t.after(() => node.shutdown());
    return node;
  };
  const warningOf = (node: ConsensusNode<number, number>): string =>
    node.health().reasons.find(({ code }) => code === 'CERTIFICATE_INVALID')?.message ?? '';
  const nodes = [await start(0), await start(1)];
  await Promise.all(nodes.map((node) => node.ready));
  assert.deepEqual(nodes.map(warningOf), ['', '']);

  certificates.fill(unnamed);
  for (const node of nodes) {
    await until(() => warningOf(node).endsWith(`name URI:zlayer-consensus:/zlayer/${node.nodeId}`));
    assert.match(warningOf(node), /the previous ones remain in use/);
    await node.propose(1);
    assert.equal(node.health().ready, true);
  }
  certificates[0] = issue('zlayer/1');
  await until(() => nodes.filter((node) => warningOf(node) === '').length === 1);

  await nodes[1]?.shutdown();
  assert.match(warningOf(await start(1)), /the TLS certificate in use is wrong: it lacks/);
});
