/** Presents each kind of wrong credential to each listener of each package. */
import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import { request as requestPlain } from 'node:http';
import { request as requestSecure } from 'node:https';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { type CommonNodeOptions, startNode } from 'zlayer-consensus';
import { startCoordination } from 'zlayer-coordination';
import { startEtcd } from 'zlayer-etcd';
import { startHost } from 'zlayer-groups';
import { openDatabase } from 'zlayer-sqlite';
import { NODE_HEADERS, STREAM_PROTOCOL } from '../../packages/consensus/src/adapters/network/http/wire.ts';
import { type Certificate, makeCertificate } from '../../packages/consensus/test/adapters/network/http/self-signed.ts';
import { SILENT } from '../../packages/consensus/test/support/cluster.ts';
import { list } from '../../packages/groups/test/support/kinds.ts';
import { sqliteKind } from '../../packages/sqlite/src/tenant/sqlite-kind.ts';
import { freeAddresses } from '../support/free-addresses.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { until } from '../support/until.ts';

const issuer = makeCertificate('authority');
const issue = (name: string, uri?: string): Certificate => makeCertificate(name, uri, { issuer });
const tokenOf = (name: string): string => `the-secret-token-of-${name}`;
const OWN = issue('node', 'zlayer-consensus:/ledger/1');
const FOREIGN = issue('node', 'zlayer-consensus:/staging/1');
/** Passes the TLS handshake, and is no credential. */
const UNNAMED = issue('unnamed');

interface Presented {
  readonly certificate?: Certificate;
  readonly token?: string;
}

const WRONG: Readonly<Record<string, Presented>> = {
  nothing: {},
  'a certificate without a credential': { certificate: UNNAMED },
  'an unknown token': { certificate: UNNAMED, token: tokenOf('unknown') },
  'a node of another authority': { certificate: makeCertificate('node', 'zlayer-consensus:/ledger/1') },
  'an expired certificate of a node': {
    certificate: makeCertificate('node', 'zlayer-consensus:/ledger/1', { issuer, hasExpired: true }),
  },
  'a node of another cluster': { certificate: FOREIGN },
  'a certificate without its token': { certificate: issue('both') },
  'a token without its certificate': { certificate: UNNAMED, token: tokenOf('both') },
  'a withdrawn token': { certificate: UNNAMED, token: tokenOf('withdrawn') },
  'a certificate whose token became undefined': { certificate: issue('noToken') },
  'a token whose certificate became undefined': { certificate: UNNAMED, token: tokenOf('noCertificate') },
  'a certificate whose token became misspelled': { certificate: issue('misspelled') },
  'a token whose role became unknown': { certificate: UNNAMED, token: tokenOf('noRole') },
  'a node whose restricting credential became invalid': {
    certificate: issue('restricted', 'zlayer-consensus:/ledger/2'),
  },
  'a token that became too short': { certificate: UNNAMED, token: 'short' },
};

const VALID = {
  valid: { role: 'admin', token: tokenOf('valid') },
  both: { role: 'admin', token: tokenOf('both'), certificate: 'both' },
};
const INVALID = {
  noToken: { role: 'admin', certificate: 'noToken', token: undefined },
  noCertificate: { role: 'admin', certificate: undefined, token: tokenOf('noCertificate') },
  misspelled: { role: 'admin', certificate: 'misspelled', tokn: tokenOf('misspelled') },
  noRole: { role: 'root', token: tokenOf('noRole') },
  short: { role: 'admin', token: () => 'short' },
  restricted: { role: 'read', certificate: undefined },
  empty: null,
};

interface Listener {
  readonly url: string;
  readonly body?: string;
  readonly headers?: Readonly<Record<string, string>>;
  /** True if the TLS handshake fails without a valid certificate. */
  readonly needsCertificate?: boolean;
  /** The status for a certificate of another cluster. Default 401. */
  readonly foreignStatus?: number;
  /** The status for a request without a token. Default 401. */
  readonly noTokenStatus?: number;
}

/** Resolves with `served`, `closed` or the status of the rejection. */
function present({ url, body, headers }: Listener, { certificate, token }: Presented): Promise<string | number> {
  const all = { ...headers, ...(token && { authorization: `Bearer ${token}` }) };
  const options = { method: body === undefined ? 'GET' : 'POST', headers: all, agent: false, ca: issuer.cert };
  return new Promise((resolve) => {
    (url.startsWith('https:') ? requestSecure : requestPlain)(url, { ...options, ...certificate })
      .on('response', (response) =>
        resolve(response.resume().statusCode === 200 ? 'served' : Number(response.statusCode)),
      )
      .on('upgrade', (_response, socket) => {
        socket.destroy();
        resolve('served');
      })
      .on('error', () => resolve('closed'))
      .end(body);
  });
}

function listenersAt(address: string, needsCertificate: boolean): readonly Listener[] {
  const url = `https://${address}/raft`;
  const upgrade = { ...NODE_HEADERS, connection: 'Upgrade', upgrade: STREAM_PROTOCOL };
  return [
    { url: `${url}/handshake`, body: '', headers: NODE_HEADERS, needsCertificate, foreignStatus: 409 },
    { url: `${url}/stream`, headers: upgrade, needsCertificate, foreignStatus: 409 },
    { url: `${url}/status`, needsCertificate },
  ];
}

/** @param foreignStatus Applies to a node of another cluster that has no token. */
async function checkListener(listener: Listener, token: string, foreignStatus: number): Promise<void> {
  for (const [kind, presented] of Object.entries(WRONG)) {
    const isClosed = listener.needsCertificate === true && /nothing|authority|expired/.test(kind);
    const usual = presented.token === undefined ? (listener.noTokenStatus ?? 401) : 401;
    const status = presented.certificate === FOREIGN ? foreignStatus : usual;
    assert.equal(await present(listener, presented), isClosed ? 'closed' : status, `${kind} at ${listener.url}`);
  }
  assert.equal(await present(listener, { certificate: UNNAMED, token }), 'served', listener.url);
}

async function checkForeignWithToken(listener: Listener, token: string): Promise<void> {
  assert.equal(await present(listener, { certificate: FOREIGN, token }), listener.foreignStatus ?? 401, listener.url);
}

type Start = (
  options: CommonNodeOptions & { readonly directory: string },
  sqlAddress: string,
) => Promise<AsyncDisposable>;

const PACKAGES: Readonly<Record<string, Start>> = {
  consensus: (options) => startNode({ ...options, initialState: () => ({}), apply: () => undefined }),
  coordination: (options) => startCoordination(options),
  groups: (options) => startHost({ ...options, kinds: { list } }),
  'groups of databases': (options) => startHost({ ...options, kinds: { shop: sqliteKind({}) } }),
  sqlite: (options, address) =>
    openDatabase({ ...options, remote: { address, statementLimitMs: Number.POSITIVE_INFINITY } }),
};

for (const [name, start] of Object.entries(PACKAGES)) {
  test(`the listeners of ${name} reject every wrong credential, and log an invalid one once`, async (t) => {
    const [address = '', clientAddress = '', operationsAddress = '', sqlAddress = ''] = await freeAddresses(4);
    const warnings: string[] = [];
    let credentials: object = {
      ...VALID,
      restricted: { role: 'read', certificate: 'restricted' },
      withdrawn: { role: 'admin', token: tokenOf('withdrawn') },
    };
    const options = {
      ...{ id: 1, address, clientAddress, operationsAddress, peers: [address], directory: temporaryDirectory() },
      tls: { ...OWN, ca: issuer.cert },
      config: { clusterName: 'ledger' },
      logger: { ...SILENT, warn: (_fields: object, line: string) => void warnings.push(line) },
      credentials: () => Object(credentials),
    };
    const started = await start(options, sqlAddress);
    t.after(() => started[Symbol.asyncDispose]());
    const sql = name === 'sqlite' ? [{ url: `https://${sqlAddress}/v3/pipeline`, body: '{"requests":[]}' }] : [];
    const secure: readonly Listener[] = [...listenersAt(address, true), ...listenersAt(clientAddress, false), ...sql];
    const metrics: Listener = { url: `http://${operationsAddress}/raft/metrics` };
    const reload = async (next: object, marker: string): Promise<void> => {
      credentials = { ...next, [marker]: { role: 'read', token: tokenOf(marker) } };
      for (const listener of [...secure, metrics]) {
        await until(
          async () => (await present(listener, { certificate: UNNAMED, token: tokenOf(marker) })) === 'served',
        );
      }
    };
    await reload({ ...INVALID, ...VALID }, 'second');
    await checkListener(metrics, tokenOf('valid'), 401);
    for (const listener of secure) {
      await checkListener(listener, tokenOf('valid'), listener.foreignStatus ?? 401);
      await checkForeignWithToken(listener, tokenOf('valid'));
      assert.equal(await present(listener, { certificate: OWN }), 'served');
    }
    // A token that cannot be read leaves the others working.
    await reload({ ...INVALID, unreadable: { role: 'read', token: () => assert.fail() } }, 'third');
    for (const invalid of Object.keys(INVALID)) {
      assert.equal(warnings.filter((line) => line.includes(`credentials.${invalid}`)).length, 1, invalid);
    }
    assert.doesNotMatch(warnings.join(), /the-secret-token/);
  });
}

test('a database logs an invalid credential even if its own port receives no request', async (t) => {
  const [address = ''] = await freeAddresses(1);
  const warnings: string[] = [];
  let credentials: object = VALID;
  const database = await openDatabase({
    ...{ id: 1, address, peers: [address], directory: temporaryDirectory() },
    authToken: tokenOf('nodes'),
    logger: { ...SILENT, warn: (_fields: object, line: string) => void warnings.push(line) },
    credentials: () => Object(credentials),
  });
  t.after(() => database[Symbol.asyncDispose]());
  credentials = INVALID;
  await until(() => warnings.some((line) => line.includes('credentials.noToken')));
});

/** Starts a member with the user root, and resolves with its token. */
async function startMember(t: TestContext, peer: string, client: string): Promise<string> {
  const folder = temporaryDirectory();
  const fileOf = (name: string, pem: string): string => {
    writeFileSync(join(folder, name), pem);
    return join(folder, name);
  };
  const etcd = await startEtcd({
    dataDir: join(folder, 'data'),
    logger: SILENT,
    initialClusterToken: 'ledger',
    advertisePeerUrl: `https://${peer}`,
    listenClientUrls: [`http://${client}`],
    peerCertFile: fileOf('cert', UNNAMED.cert),
    peerKeyFile: fileOf('key', UNNAMED.key),
    peerTrustedCaFile: fileOf('ca', issuer.cert),
  });
  t.after(() => etcd.shutdown());
  const post = async (path: string, body: object): Promise<unknown> =>
    await (await fetch(`http://${client}/v3/auth/${path}`, { method: 'POST', body: JSON.stringify(body) })).json();
  const root = { name: 'root', password: 'root' };
  await post('user/add', root);
  await post('user/grant', { user: 'root', role: 'root' });
  await post('enable', {});
  return Object(await post('authenticate', root)).token;
}

test('the listeners of etcd reject every wrong credential', async (t) => {
  const [peer = '', client = ''] = await freeAddresses(2);
  const userToken = await startMember(t, peer, client);
  const peerToken = 'initial-cluster-token=ledger';
  for (const listener of listenersAt(peer, true)) {
    await checkListener(listener, peerToken, 401);
    await checkForeignWithToken(listener, peerToken);
    assert.equal(await present(listener, { certificate: UNNAMED, token: userToken }), 401);
  }
  // The client port has etcd's users and status codes. Its own tests cover each method, over gRPC too.
  const gateway = { url: `http://${client}/v3/kv/range`, body: '{"key":"YQ=="}', noTokenStatus: 400 };
  await checkListener(gateway, userToken, 400);
  assert.equal(await present(gateway, { token: peerToken }), 401);
});
