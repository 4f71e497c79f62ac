/** Which certificates a server and a client accept if an intermediate authority is listed without its root. */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { type AddressInfo, connect as connectTcp } from 'node:net';
import { text } from 'node:stream/consumers';
import { describe, type TestContext, test } from 'node:test';
import { connect, createSecureContext, createServer, type SecureContextOptions } from 'node:tls';
import { freeAddresses } from '../../../../../../test/support/free-addresses.ts';
import { until } from '../../../../../../test/support/until.ts';
import { neverAborted } from '../../../../../testing/src/conformance/network/fixture.ts';
import { HttpNetwork } from '../../../../src/adapters/network/http/http-network.ts';
import { withPartialChains } from '../../../../src/adapters/network/http/partial-chains.ts';
import { REFUSAL_LOG_INTERVAL_MS } from '../../../../src/adapters/network/http/refused-handshakes.ts';
import { TlsRotation } from '../../../../src/adapters/network/http/tls.ts';
import { startNode } from '../../../../src/start/start-node.ts';
import { SILENT } from '../../../support/cluster.ts';
import { FakeTime } from '../../../support/fake-time.ts';
import { type Certificate, makeCertificate } from './self-signed.ts';

const authorityBelow = (issuer: Certificate, name: string): Certificate => makeCertificate(name, undefined, { issuer });

/** Returns a client's certificate, followed by that of its issuer. */
function clientOf(issuer: Certificate, hasExpired = false): Certificate {
  const { cert, key } = makeCertificate('client', undefined, { issuer, hasExpired, isLeaf: true });
  return { cert: cert + issuer.cert, key };
}

const own = makeCertificate('server');
const root = makeCertificate('root');
const [ours, sibling] = [authorityBelow(root, 'ours'), authorityBelow(root, 'sibling')];
/** Its constraints forbid every certificate of these tests. */
const strictRoot = makeCertificate('strict root', undefined, { excludesLocalhost: true });
const belowStrict = authorityBelow(strictRoot, 'below strict');
const otherRoot = makeCertificate('other root');
const belowOther = authorityBelow(otherRoot, 'below other');

const pemOf = (authorities: readonly Certificate[]): string => authorities.map(({ cert }) => cert).join('');
const MIXED = /'CN=ours' without its root, and 'CN=below other' with its root.*: remove 'CN=ours', or add its root/;

async function start(t: TestContext, authorities: readonly Certificate[]) {
  const time = new FakeTime({ immediates: 'real' });
  let ca = pemOf(authorities);
  const warnings: string[] = [];
  const logger = { ...SILENT, warn: (_fields: object, message: string) => void warnings.push(message) };
  const rotation = new TlsRotation({ source: () => ({ ...own, ca }), needsCa: true, logger, timers: time });
  const options = { ...rotation.current, requestCert: true, rejectUnauthorized: true };
  const server = createServer(options, (socket) => socket.on('error', () => undefined).end('accepted'));
  rotation.serve(server);
  rotation.start(neverAborted());
  await once(server.listen(0, '127.0.0.1'), 'listening');
  t.after(() => server.close());
  const { port } = server.address() as AddressInfo;
  const isAccepted = async (client: Partial<Certificate>): Promise<boolean> =>
    (await text(connect({ ...client, ca: own.cert, host: '127.0.0.1', port })).catch(() => '')) === 'accepted';
  const rotate = (next: readonly Certificate[]): void => {
    ca = pemOf(next);
    time.tick(1000);
  };
  const accepts = (...clients: Partial<Certificate>[]) => Promise.all(clients.map(isAccepted));
  return { accepts, rotate, warnings, time, port };
}

describe('a server', () => {
  test('accepts the clients of an intermediate authority without its root, and no others', async (t) => {
    const { accepts } = await start(t, [ours]);
    assert.deepEqual(await accepts(clientOf(ours), clientOf(authorityBelow(ours, 'lower'))), [true, true]);
    const leaf = makeCertificate('leaf', undefined, { issuer: ours, isLeaf: true });
    const impostor = authorityBelow(root, 'ours');
    const refused = [root, clientOf(sibling), clientOf(ours, true), clientOf(leaf), clientOf(impostor)];
    assert.deepEqual(await accepts(...refused), [false, false, false, false, false]);
  });

  test('checks the expiry and the constraints of such an authority', async (t) => {
    const expired = makeCertificate('expired', undefined, { issuer: root, hasExpired: true });
    const strict = makeCertificate('strict', undefined, { issuer: root, excludesLocalhost: true });
    const { accepts } = await start(t, [expired, strict, ours]);
    assert.deepEqual(await accepts(clientOf(expired), clientOf(strict), clientOf(ours)), [false, false, true]);
  });

  test('checks complete chains up to their roots, also beside a leaf without its issuer', async (t) => {
    const leaf = makeCertificate('leaf', undefined, { issuer: ours, isLeaf: true });
    const { accepts } = await start(t, [strictRoot, belowStrict, otherRoot, belowOther, leaf]);
    assert.deepEqual(await accepts(clientOf(belowStrict), clientOf(belowOther), leaf), [false, true, false]);
  });

  test("checks a root's constraints beside an authority without its root", async (t) => {
    const { accepts } = await start(t, [strictRoot, otherRoot, ours]);
    assert.deepEqual(await accepts(clientOf(belowStrict), clientOf(belowOther), clientOf(ours)), [false, true, true]);
  });

  test('follows a rotation to such an authority, and back to complete chains', async (t) => {
    const { accepts, rotate } = await start(t, [otherRoot]);
    rotate([otherRoot, ours]);
    assert.deepEqual(await accepts(clientOf(ours)), [true]);
    rotate([strictRoot, belowStrict]);
    assert.deepEqual(await accepts(clientOf(ours), clientOf(belowStrict)), [false, false]);
  });

  test('logs each reason for a refused handshake once, and then counts it', async (t) => {
    const { accepts, warnings, time, port } = await start(t, [ours]);
    const expired = clientOf(ours, true);
    // A health check, which is not logged.
    await text(connectTcp(port, '127.0.0.1').end());
    await accepts(expired, expired, expired);
    await accepts({});
    await accepts(clientOf(ours));
    time.tick(3 * REFUSAL_LOG_INTERVAL_MS);
    await accepts(expired);
    await until(() => warnings.length >= 4);
    const first = `port ${port} refused a TLS handshake from 127.0.0.1`;
    const reason = 'its certificate was rejected (CERT_HAS_EXPIRED)';
    assert.deepEqual(warnings, [
      `${first}: ${reason}`,
      `${first}: ERR_SSL_PEER_DID_NOT_RETURN_A_CERTIFICATE`,
      `port ${port} refused 2 more TLS handshakes: ${reason}`,
      `${first}: ${reason}`,
    ]);
  });

  test('logs one line per interval while handshakes continue to be refused', async (t) => {
    const { accepts, warnings, time } = await start(t, [ours]);
    for (const count of [2, 1]) {
      await accepts(...Array.from({ length: count }, () => ({})));
      // The server has seen the refusals by the time it accepts another client.
      await accepts(clientOf(ours));
      time.tick(REFUSAL_LOG_INTERVAL_MS);
    }
    assert.deepEqual(
      warnings.map((warning) => /refused (a|\d+ more) TLS/.exec(warning)?.[1]),
      ['a', '1 more', '1 more'],
    );
  });

  test('keeps its authorities if an addition makes the chains mixed', async (t) => {
    const { accepts, rotate, warnings } = await start(t, [ours]);
    rotate([ours, otherRoot, belowOther]);
    assert.deepEqual(await accepts(clientOf(ours), clientOf(belowOther)), [true, false]);
    assert.match(warnings.join(), MIXED);
  });

  test('stops trusting a removed root, although that makes the chains mixed', async (t) => {
    const { accepts, rotate, warnings } = await start(t, [root, ours, otherRoot, belowOther]);
    rotate([ours, otherRoot, belowOther]);
    assert.deepEqual(await accepts(clientOf(sibling), clientOf(ours), clientOf(belowOther)), [false, false, true]);
    assert.match(warnings.join(), MIXED);
  });
});

test('mixed chains are refused at the start of a server and of a client', () => {
  const tls = { ...own, ca: pemOf([ours, otherRoot, belowOther]) };
  const refusal = { code: 'CONFIG', message: MIXED };
  assert.throws(() => new TlsRotation({ source: tls, needsCa: true, logger: SILENT }), refusal);
  assert.throws(() => new HttpNetwork({ tls }), refusal);
});

test('partial chains stay off if they could skip a check, or if the caller has turned them off', () => {
  const crossSigned = authorityBelow(otherRoot, 'root');
  const sources: SecureContextOptions[] = [
    { ca: [root.cert, crossSigned.cert] },
    { ca: [root.cert.replaceAll('CERTIFICATE', 'TRUSTED CERTIFICATE'), ours.cert] },
    { ca: [ours.cert, otherRoot.cert, belowOther.cert] },
    { ca: ours.cert, crl: [] },
    { ca: ours.cert, pfx: [] },
    { ca: ours.cert, allowPartialTrustChain: false },
  ];
  assert.deepEqual(sources.map(withPartialChains), sources);
});

describe('a node', () => {
  const optionsOf = (id: number, peers: readonly string[], authorities: readonly Certificate[]) => ({
    id,
    address: peers[id - 1] ?? '',
    peers,
    directory: null,
    logger: SILENT,
    config: { clusterName: 'shop' },
    tls: { ...makeCertificate('node', `zlayer-consensus:/shop/${id}`, { issuer: ours }), ca: pemOf(authorities) },
    initialState: (): string[] => [],
    apply: (lines: string[], line: string) => lines.push(line),
  });

  test('replicates to a peer of an intermediate authority without its root', async (t) => {
    const peers = await freeAddresses(2);
    const nodes = await Promise.all(
      [1, 2].map((id) => startNode({ ...optionsOf(id, peers, [ours]), signal: t.signal })),
    );
    t.after(() => Promise.all(nodes.map((node) => node.shutdown())));
    assert.equal(await nodes[1]?.propose('line', { timeoutMs: 20_000 }), 1);
  });

  test('keeps connecting to its peers if an addition makes the chains mixed', async (t) => {
    const peers = await freeAddresses(1);
    const node = await startNode(optionsOf(1, peers, [ours]));
    t.after(() => node.shutdown());
    let authorities = [ours];
    const { tls } = optionsOf(2, peers, []);
    const network = new HttpNetwork({ tls: () => ({ ...tls, ca: pemOf(authorities) }) });
    await network.open(node.raft.runtime.inbound);
    t.after(() => network.close());
    const connectToPeer = () => network.handshake(peers[0] ?? '', { signal: t.signal });
    await connectToPeer();
    authorities = [ours, otherRoot, belowOther];
    assert.equal((await connectToPeer()).nodeId, 1);
    authorities = [sibling, otherRoot, belowOther];
    await assert.rejects(connectToPeer(), /TLS verification failed/);
  });

  test('refuses to start if it needs partial chains, and the runtime cannot give them to a server', async (t) => {
    const prototype = Object.getPrototypeOf(createSecureContext().context);
    const { setAllowPartialTrustChain } = prototype;
    prototype.setAllowPartialTrustChain = undefined;
    t.after(() => Object.assign(prototype, { setAllowPartialTrustChain }));
    const peers = await freeAddresses(1);
    await assert.rejects(startNode(optionsOf(1, peers, [ours])), {
      code: 'CONFIG',
      message: /runtime .* add the root/,
    });
    await (await startNode(optionsOf(1, peers, [root, ours]))).shutdown();
  });
});
