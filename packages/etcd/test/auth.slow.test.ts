import assert from 'node:assert/strict';
import { once } from 'node:events';
import { readdirSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { inspect } from 'node:util';
import { gzipSync } from 'node:zlib';
import { credentials, Metadata } from '@grpc/grpc-js';
import { ChangeQueue, type SingleRequest } from 'zlayer-coordination/store';
import { freeAddresses } from '../../../test/support/free-addresses.ts';
import { skipUnless } from '../../../test/support/programs.ts';
import { storeNodeOf } from '../../../test/support/store-node.ts';
import { until } from '../../../test/support/until.ts';
import { makeCertificate } from '../../consensus/test/adapters/network/http/self-signed.ts';
import { GrpcServer } from '../src/grpc/grpc-server.ts';
import { status } from '../src/grpc/status.ts';
import { Passwords } from '../src/member/auth/passwords.ts';
import { RULES } from '../src/member/auth/rules.ts';
import { jsonWebTokens, OWN_TOKENS } from '../src/member/auth/tokens.ts';
import { Member } from '../src/member/member.ts';
import { ROUTES } from '../src/services/http/json-gateway.ts';
import { readAuth } from '../src/snapshot/auth-buckets.ts';
import { isPeerPortOpen } from '../src/start/resolve-options.ts';
import { restoreSnapshot } from '../src/start/restore-snapshot.ts';
import { encodeMessage, methodsOf } from '../src/wire/schema.ts';
import { ApiClient } from './support/api-client.ts';
import { quickDirectory } from './support/quick-directory.ts';
import { rawCall } from './support/raw-call.ts';
import { etcdVersion, hasEtcd, RealEtcd } from './support/real-etcd.ts';
import { startMember } from './support/start-member.ts';

type Step = readonly [user: string | null, method: string, request: object];

const keys = (key: string, rangeEnd = '') => ({ key: Buffer.from(key), rangeEnd: Buffer.from(rangeEnd) });
const grant = (permType: number, key: string, rangeEnd = ''): Step => [
  null,
  'Auth.RoleGrantPermission',
  { name: 'app', perm: { permType, ...keys(key, rangeEnd) } },
];
/** Above the size that is decoded for an unauthenticated caller. */
const LARGE = Buffer.alloc(10_000);
const ENABLE: Step = [null, 'Auth.AuthEnable', {}];

/** alice may read `[a, e)`, and write `[a, c)` and `w`. */
const SETUP: readonly Step[] = [
  ...['root', 'alice'].map((name): Step => [null, 'Auth.UserAdd', { name, password: name }]),
  ...['root', 'app'].map((name): Step => [null, 'Auth.RoleAdd', { name }]),
  [null, 'Auth.UserGrantRole', { user: 'root', role: 'root' }],
  [null, 'Auth.UserGrantRole', { user: 'alice', role: 'app' }],
  ...[grant(2, 'a', 'c'), grant(0, 'c', 'e'), grant(1, 'w')],
];

async function login(client: ApiClient, name: string): Promise<Metadata> {
  const { token }: { token?: string } = await client.call('Auth.Authenticate', { name, password: name });
  assert.ok(token);
  return Metadata.fromHttp2Headers({ token });
}

/** Returns the reply to each step, without its header. */
async function run(client: ApiClient, steps: readonly Step[]): Promise<readonly string[]> {
  const tokens = new Map<string | null, Metadata>([[null, new Metadata()]]);
  const replies: string[] = [];
  for (const [user, method, request] of steps) {
    tokens.set(user, tokens.get(user) ?? (await login(client, user ?? '')));
    const reply = { ...(await client.call(method, request, tokens.get(user))), header: null };
    replies.push(`${user} ${method} ${inspect('responses' in reply ? 'OK' : reply, { depth: null })}`);
  }
  return replies;
}

async function startEnabled(t: TestContext) {
  const member = await startMember(t, { advertisePeerUrl: `http://${await freeAddresses(1)}` });
  await run(member.client, [...SETUP, ENABLE]);
  return { ...member, address: member.clientAddresses[0] ?? '' };
}

const skip = skipUnless(hasEtcd, 'the Debian package etcd-server');

test(`manages and enforces users and roles like etcd ${etcdVersion}`, { skip }, async (t) => {
  const alice = (method: string, ...requests: readonly object[]) =>
    requests.map((each): Step => ['alice', method, each]);
  const root = (method: string, ...requests: readonly object[]) => requests.map((each): Step => ['root', method, each]);
  const steps: readonly Step[] = [
    ENABLE,
    ...SETUP,
    ...SETUP.slice(0, 4),
    ENABLE,
    [null, 'KV.Range', keys('a')],
    [null, 'Auth.Authenticate', { name: 'alice', password: 'wrong' }],
    [null, 'Auth.Authenticate', { name: 'nobody', password: '' }],
    ...alice('KV.Put', keys('b'), keys('c'), keys('w'), { ...keys('w'), prevKv: true }, keys('w2')),
    ...alice('KV.Range', keys('d'), keys('a', 'e'), keys('a', 'f'), keys('a', '\0'), keys('w'), keys('0', 'b')),
    ...alice('KV.DeleteRange', keys('a', 'd'), keys('a', 'c'), { ...keys('w'), prevKv: true }),
    ...alice(
      'KV.Txn',
      { compare: [keys('d')], success: [{ requestPut: keys('a') }] },
      { compare: [keys('x')] },
      { failure: [{ requestPut: keys('d') }] },
      { success: [{ requestRange: keys('x') }] },
      // A swap is proposed without its read, which needs its permission whether or not the comparison holds.
      ...['d', 'w'].flatMap((read) =>
        [0, 1].map((version) => ({
          compare: [{ ...keys('d'), version }],
          success: [{ requestPut: keys('w') }],
          failure: [{ requestRange: keys(read) }],
        })),
      ),
    ),
    ...root('Lease.LeaseGrant', { ID: 7, TTL: 600 }),
    ...root('KV.Put', { ...keys('x'), lease: 7 }),
    ...alice('KV.Put', { ...keys('a'), lease: 7 }),
    ...alice('Lease.LeaseRevoke', { ID: 7 }),
    ...alice('Auth.UserGet', { name: 'alice' }, { name: 'root' }),
    ...alice('Auth.RoleGet', { role: 'app' }, { role: 'root' }),
    ...alice('Auth.UserGrantRole', { user: 'alice', role: 'root' }),
    ...root('Auth.UserList', {}),
    ...root('Auth.UserDelete', { name: 'root' }, { name: 'nobody' }),
    ...root('Auth.UserRevokeRole', { name: 'root', role: 'root' }, { name: 'alice', role: 'root' }),
    ...root('Auth.UserGrantRole', { user: 'alice', role: 'other' }),
    ...root('Auth.RoleRevokePermission', { role: 'app', ...keys('a') }, { role: 'app', ...keys('a', 'c') }),
    ...alice('KV.Put', keys('b')),
    ...root('Auth.RoleDelete', { role: 'root' }, { role: 'app' }),
    ...root('Auth.UserGet', { name: 'alice' }),
    ...root('Auth.UserChangePassword', { name: 'alice', password: 'new' }),
    ...alice('KV.Range', keys('d')),
    ...root('Auth.AuthDisable', {}),
    [null, 'KV.Range', keys('x')],
  ];
  const real = await RealEtcd.start();
  const realClient = new ApiClient(real.address);
  t.after(() => {
    realClient.close();
    return real.stop();
  });
  const { client } = await startMember(t, { advertisePeerUrl: `http://${await freeAddresses(1)}` });
  assert.deepEqual(await run(client, steps), await run(realClient, steps));
});

/**
 * The least privileged caller that may send an empty request to each method. Written out, so that a new method needs a
 * decision here. `root` includes the methods that need a permission for the empty key or name, which alice lacks.
 */
const NEEDED: Readonly<Record<string, Readonly<Partial<Record<'nobody' | 'user' | 'root', string>>>>> = {
  'etcdserverpb.KV': { user: 'Txn', root: 'Range RangeStream Put DeleteRange Compact' },
  'etcdserverpb.Watch': { user: 'Watch' },
  'etcdserverpb.Lease': { user: 'LeaseGrant LeaseRevoke LeaseKeepAlive LeaseTimeToLive LeaseLeases' },
  'etcdserverpb.Cluster': { user: 'MemberList', root: 'MemberAdd MemberRemove MemberUpdate MemberPromote' },
  'etcdserverpb.Maintenance': { user: 'Status Alarm', root: 'Snapshot Defragment Hash HashKV MoveLeader' },
  'etcdserverpb.Auth': {
    nobody: 'Authenticate AuthStatus',
    root: `AuthEnable AuthDisable UserAdd UserGet UserList UserDelete UserChangePassword UserGrantRole UserRevokeRole
      RoleAdd RoleGet RoleList RoleDelete RoleGrantPermission RoleRevokePermission`,
  },
  'v3lockpb.Lock': { root: 'Lock Unlock' },
  'v3electionpb.Election': { user: 'Proclaim Resign', root: 'Campaign Leader Observe' },
  'grpc.health.v1.Health': { nobody: 'Check Watch' },
};

function neededFor(path: string): string {
  const [, service = '', method = ''] = path.split('/');
  const found = Object.entries(NEEDED[service] ?? {}).find(([, methods]) => methods.split(/\s+/).includes(method));
  return found?.[0] ?? assert.fail(`${path} has no rule`);
}

test('the access matrix: every credential against every gRPC method and JSON route', async (t) => {
  const added = t.mock.method(GrpcServer.prototype, 'add');
  const { address, client } = await startEnabled(t);
  const alice = `${(await login(client, 'alice')).get('token')}`;
  // The methods come from the server, so that one that was registered without its guard fails too.
  const served = added.mock.calls.flatMap(({ arguments: [name, service] }) =>
    Object.keys(service).map((method) => `/${name}/${method}`),
  );
  const ruled = Object.entries(RULES).flatMap(([name, rules]) => Object.keys(rules).map((each) => `/${name}/${each}`));
  assert.deepEqual(served.toSorted(), ruled.toSorted());
  // As in etcd, a write without a key is invalid whoever sends it. Alice has no permission for the key `z`.
  const needsKey = (path: string): boolean => /kv.(put|deleterange)$/i.test(path);
  const overGrpc = (path: string, headers: object) =>
    rawCall(address, { ':path': path, ...headers }, Buffer.from(needsKey(path) ? '\n\x01z' : ''));
  const overJson = async (path: string, headers: Record<string, string>): Promise<number> => {
    const body = needsKey(path) ? JSON.stringify({ key: btoa('z') }) : null;
    const response = await fetch(`http://${address}${path}`, { method: 'POST', headers, body });
    const { code, error } = JSON.parse((await response.text()) || '{}');
    // In a stream, the code is within `error`.
    return code ?? error?.code ?? status.OK;
  };
  const entries = [
    ...served.map((path) => ({ path, method: path, send: overGrpc })),
    ...[...ROUTES].flatMap(([route, method]) =>
      [route, route.replace('/v3/', '/v3beta/')].map((path) => ({ path, method, send: overJson })),
    ),
  ];
  for (const { path, method, send } of entries) {
    const needed = neededFor(method);
    if (needed === 'nobody') {
      continue;
    }
    assert.equal(await send(path, {}), status.INVALID_ARGUMENT, path);
    assert.equal(await send(path, { authorization: alice.slice(0, -1) }), status.UNAUTHENTICATED, path);
    // A watch that is allowed never ends. The next test covers its permissions.
    if (method !== '/etcdserverpb.Watch/Watch') {
      const code = await send(path, { authorization: alice });
      assert.notEqual(code, status.UNAUTHENTICATED, path);
      assert.equal(code === status.PERMISSION_DENIED, needed === 'root', path);
    }
  }
});

test('applies key permissions to nested transactions, leases, locks, elections, watches and JSON', async (t) => {
  const { address, client } = await startEnabled(t);
  const [alice, root] = [await login(client, 'alice'), await login(client, 'root')];
  await client.call('Lease.LeaseGrant', { ID: 7, TTL: 600 }, root);
  for (const key of ['a', 'b', 'w', 'x']) {
    await client.call('KV.Put', { ...keys(key), lease: 7 }, root);
  }
  const name = Buffer.from('x');
  for (const [method, request] of Object.entries({
    'KV.Txn': { success: [{ requestTxn: { failure: [{ requestDeleteRange: keys('x') }] } }] },
    'Lease.LeaseTimeToLive': { ID: 7, keys: true },
    'Lease.LeaseLeases': {},
    'Lease.LeaseRevoke': { ID: 7 },
    'Maintenance.Alarm': { action: 1, alarm: 1 },
    'Lock.Lock': { name },
    'Lock.Unlock': keys('x'),
    'Election.Campaign': { name: Buffer.from('a'), lease: 7 },
    'Election.Leader': { name },
    'Election.Resign': { leader: keys('x') },
  })) {
    const reply: { code?: number } = await client.call(method, request, alice);
    assert.equal(reply.code, status.PERMISSION_DENIED, method);
  }
  assert.ok('key' in (await client.call('Lock.Lock', { name: Buffer.from('a') }, alice)));
  await client.call('KV.DeleteRange', keys('x'), root);
  assert.ok('header' in (await client.call('Lease.LeaseRevoke', { ID: 7 }, alice)));

  const watch = client.openStream('Watch.Watch', alice).on('error', () => undefined);
  watch.write({ createRequest: keys('x') });
  watch.write({ createRequest: keys('a') });
  const reasons = await watch
    .take(2)
    .map(({ cancelReason }) => cancelReason)
    .toArray();
  watch.cancel();
  assert.deepEqual(reasons, ['rpc error: code = PermissionDenied desc = etcdserver: permission denied', '']);

  const range = async (key: string, headers: Record<string, string>) =>
    (await fetch(`http://${address}/v3/kv/range`, { method: 'POST', headers, body: `{"key":"${btoa(key)}"}` })).status;
  const authorization = `${alice.get('token')}`;
  assert.deepEqual(
    [await range('a', { authorization }), await range('x', { authorization }), await range('a', {})],
    [200, 403, 400],
  );
});

test('ends a streaming read when its permission is revoked', async (t) => {
  const { client } = await startEnabled(t);
  const [alice, root] = [await login(client, 'alice'), await login(client, 'root')];
  await client.call('KV.Put', keys('a/1'), root);
  const observed = client.listen('Election.Observe', { name: Buffer.from('a') }, alice);
  await once(observed, 'data');
  const failed = once(observed, 'error');
  await client.call('Auth.UserRevokeRole', { name: 'alice', role: 'app' }, root);
  await client.call('KV.Put', keys('a/1'), root);
  assert.equal((await failed)[0].code, status.PERMISSION_DENIED);
});

test('keeps the watches of a client that cancels one or requests progress after its token has ended', async (t) => {
  const { client } = await startEnabled(t);
  const [alice, root] = [await login(client, 'alice'), await login(client, 'root')];
  const watch = client.openStream('Watch.Watch', alice).on('error', () => undefined);
  t.after(() => watch.cancel());
  const ask = async (request: object) => {
    watch.write(request);
    const [{ watchId, canceled }] = await once(watch, 'data');
    return [watchId, canceled];
  };
  await ask({ createRequest: keys('a') });
  await ask({ createRequest: keys('b') });
  await client.call('Auth.UserChangePassword', { name: 'alice', password: 'new' }, root);
  assert.deepEqual(await ask({ cancelRequest: { watchId: 1 } }), [1n, true]);
  assert.deepEqual(await ask({ progressRequest: {} }), [-1n, false]);
  assert.deepEqual(await ask({ createRequest: keys('b') }), [-1n, true]);
  const delivered = once(watch, 'data');
  await client.call('KV.Put', keys('a'), root);
  assert.equal((await delivered)[0].events.length, 1);
});

test('identifies a user by certificate only with clientCertAuth', async (t) => {
  const folder = quickDirectory();
  t.after(() => rmSync(folder, { recursive: true }));
  const { cert, key } = makeCertificate('alice');
  const [certFile, keyFile] = [join(folder, 'cert.pem'), join(folder, 'key.pem')];
  writeFileSync(certFile, cert);
  writeFileSync(keyFile, key);
  const codes: unknown[] = [];
  for (const clientCertAuth of [true, false]) {
    const { clientAddresses } = await startMember(t, {
      ...{ certFile, keyFile, trustedCaFile: certFile, clientCertAuth },
      ...{ listenClientUrls: ['https://127.0.0.1:0'], listenPeerUrls: ['http://127.0.0.1:0'] },
    });
    const channel = credentials.createSsl(Buffer.from(cert), Buffer.from(key), Buffer.from(cert));
    const client = new ApiClient(clientAddresses[0] ?? '', channel);
    await run(client, [...SETUP, ENABLE]);
    for (const name of ['a', 'x']) {
      const { code = status.OK }: { code?: number } = await client.call('KV.Put', { ...keys(name), value: LARGE });
      codes.push(code);
    }
    client.close();
  }
  assert.deepEqual(codes, [status.OK, status.PERMISSION_DENIED, status.INVALID_ARGUMENT, status.INVALID_ARGUMENT]);
});

test('decodes a large or highly compressed request only for a user, over gRPC and JSON', async (t) => {
  const { client, address } = await startEnabled(t);
  const valid = `${(await login(client, 'alice')).get('token')}`;
  const put = (value: Buffer) => Buffer.from(encodeMessage('PutRequest', { ...keys('a'), value }));
  const codesWith = async (headers: Record<string, string>): Promise<readonly number[]> => {
    const grpc = { ...headers, ':path': '/etcdserverpb.KV/Put' };
    const body = JSON.stringify({ key: btoa('a'), value: LARGE.toString('base64') });
    const response = await fetch(`http://${address}/v3/kv/put`, { method: 'POST', headers, body });
    return [
      Object(await response.json()).code ?? status.OK,
      await rawCall(address, grpc, put(LARGE)),
      await rawCall(address, { ...grpc, 'grpc-encoding': 'gzip' }, gzipSync(put(Buffer.alloc(1000)))),
    ];
  };
  const { request } = methodsOf('etcdserverpb.KV').get('Put') ?? assert.fail();
  assert.deepEqual(await codesWith({ authorization: valid }), new Array(3).fill(status.OK));
  const { mock } = t.mock.method(request.type, 'decode');
  assert.deepEqual(await codesWith({}), new Array(3).fill(status.INVALID_ARGUMENT));
  assert.deepEqual(await codesWith({ authorization: 'expired' }), new Array(3).fill(status.UNAUTHENTICATED));
  assert.equal(mock.callCount(), 0);
  await codesWith({ authorization: valid });
  assert.equal(mock.callCount(), 3);
});

test('keeps only 128 KiB of unauthenticated requests while it catches up, and serves users meanwhile', async (t) => {
  const { client } = await startEnabled(t);
  const alice = await login(client, 'alice');
  const put = (token?: Metadata) => client.call('KV.Put', { ...keys('a'), value: Buffer.alloc(8000) }, token);
  const denial = { code: status.INVALID_ARGUMENT, details: 'etcdserver: user name is empty' };
  await put(alice);
  // The second round shows that the first has released its bytes.
  for (let round = 0; round < 2; round += 1) {
    const caughtUp = Promise.withResolvers<void>();
    const { mock } = t.mock.method(Member.prototype, 'read', () => caughtUp.promise);
    const waiting = Array.from({ length: 16 }, () => put());
    await until(() => mock.callCount() >= 16);
    assert.deepEqual(await put(), denial);
    assert.ok('header' in (await put(alice)));
    mock.restore();
    caughtUp.resolve();
    assert.deepEqual(await Promise.all(waiting), new Array(16).fill(denial));
  }
});

test('warns when users are enabled and the peer port needs no credential', async (t) => {
  const lines: string[] = [];
  const log = (_fields: object, line: string): void => void lines.push(line);
  const logger = { debug: log, info: log, warn: log, error: log };
  const { client } = await startMember(t, { listenPeerUrls: ['http://127.0.0.1:0'], logger });
  const hasWarned = (): boolean => lines.some((line) => line.includes('the peer port needs no credential'));
  await run(client, SETUP);
  assert.equal(hasWarned(), false);
  await run(client, [ENABLE]);
  await until(hasWarned);
  const open = [{ peerAutoTls: true }, { trustedCaFile: 'ca.pem', allowUnauthenticated: true }];
  const closed = [{ peerCertFile: 'peer.pem' }, { trustedCaFile: 'ca.pem' }];
  assert.deepEqual([...open, ...closed].filter(isPeerPortOpen), open);
});

test('rejects a token after its expiry, or with another key', () => {
  const user = { name: 'a', password: 'hash', roles: [] };
  const auth = { tokenKey: 'key', revision: 1, users: [user], roles: [] };
  const token = OWN_TOKENS.issue(auth, user, 0);
  assert.equal(OWN_TOKENS.userOf(auth, token, 0), user);
  assert.throws(() => OWN_TOKENS.userOf(auth, token, 3_600_000), /invalid auth token/);
  assert.throws(() => OWN_TOKENS.userOf({ ...auth, tokenKey: 'other' }, token, 0), /invalid auth token/);
});

test('extends a token that is in use, through the log, but not an idle one', async (t) => {
  const { client, keys } = await startEnabled(t);
  const [used, idle] = [await login(client, 'root'), await login(client, 'alice')];
  const isAccepted = async (token: Metadata) =>
    'count' in (await client.call('KV.Range', { key: Buffer.from('a') }, token));
  const extensionCount = () => storeNodeOf(keys).read((state) => Object(state).setting('tokens').version);
  assert.deepEqual([await isAccepted(used), await isAccepted(idle), await extensionCount()], [true, true, 0]);
  t.mock.timers.enable({ apis: ['Date'], now: Date.now() });
  for (const count of [1, 2, 3]) {
    t.mock.timers.tick(40 * 60_000);
    assert.equal(await isAccepted(used), true);
    await until(async () => (await extensionCount()) === count);
  }
  assert.equal(await isAccepted(idle), false);
  t.mock.timers.tick(60 * 60_000);
  assert.equal(await isAccepted(used), false);
});

test('a stream outlives the extension of the token with which it was opened', async (t) => {
  const { client, keys } = await startEnabled(t);
  const extensionCount = () => storeNodeOf(keys).read((state) => Object(state).setting('tokens').version);
  const extend = async (token: Metadata, count: number): Promise<void> => {
    t.mock.timers.tick(40 * 60_000);
    await client.call('KV.Range', { key: Buffer.from('a') }, token);
    await until(async () => (await extensionCount()) === count);
  };
  t.mock.timers.enable({ apis: ['Date'], now: Date.now() });
  const token = await login(client, 'alice');
  await extend(token, 1);
  t.mock.timers.tick(25 * 60_000);
  const stream = client.openStream('Watch.Watch', token).on('error', () => undefined);
  const createWatch = async (): Promise<string> => {
    stream.write({ createRequest: { key: Buffer.from('a') } });
    return (await once(stream, 'data'))[0].cancelReason;
  };
  assert.equal(await createWatch(), '');
  // The extension of another token drops the one that has expired.
  await extend(await login(client, 'root'), 2);
  assert.equal(await createWatch(), '');
  stream.cancel();
});

test('logs administrative calls with their user and result, rejections at a limited rate, and no password', async (t) => {
  const lines: string[] = [];
  t.mock.method(process.stderr, 'write', (line: string) => lines.push(line.replace(/^\S+Z [A-Z]+ /, '')) > 0);
  const { client, address } = await startEnabled(t);
  lines.length = 0;
  const add = { name: 'bob', password: 'the-secret' };
  await run(client, [
    ['root', 'Auth.UserAdd', add],
    ['root', 'Auth.UserAdd', add],
    ['root', 'KV.Put', { key: Buffer.from('a') }],
    ['alice', 'Auth.UserDelete', { name: 'bob' }],
    [null, 'Auth.Authenticate', { name: 'root', password: 'the-secret' }],
  ]);
  const authorization = `${(await login(client, 'root')).get('token')}`;
  const post = (headers: Record<string, string>) =>
    fetch(`http://${address}/v3/auth/role/add`, { method: 'POST', headers, body: '{"name":"other"}' });
  assert.equal((await post({})).headers.get('connection'), 'close');
  assert.equal((await post({ authorization })).headers.get('connection'), 'keep-alive');
  assert.deepEqual(lines.filter((line) => /^rejected|requested by/.test(line)).slice(0, 3), [
    'UserAdd {"name":"bob"}, requested by "root" at 127.0.0.1, ended with OK\n',
    'UserAdd {"name":"bob"}, requested by "root" at 127.0.0.1, ended with FailedPrecondition\n',
    'rejected UserDelete from 127.0.0.1: etcdserver: permission denied\n',
  ]);
  assert.ok(lines.includes('"root" at 127.0.0.1 requested RoleAdd {"name":"other"}\n'));
  assert.doesNotMatch(lines.join(), /the-secret|Put/);
});

test('lets the group read all files only with groupReadable', { skip: process.platform === 'win32' }, async (t) => {
  for (const groupReadable of [false, true]) {
    const dataDir = quickDirectory();
    await startMember(t, { dataDir, groupReadable, advertisePeerUrl: `http://${await freeAddresses(1)}` });
    t.after(() => rmSync(dataDir, { recursive: true }));
    for (const name of ['.', ...readdirSync(dataDir, { recursive: true, encoding: 'utf8' })]) {
      const stats = statSync(join(dataDir, name));
      assert.ok(stats.isSocket() || (stats.mode & 0o047) === (groupReadable ? 0o040 : 0), name);
    }
  }
});

test('does not apply a write that was admitted before a revocation', async (t) => {
  const { client } = await startEnabled(t);
  const [alice, root] = [await login(client, 'alice'), await login(client, 'root')];
  await client.call('Lease.LeaseGrant', { ID: 7, TTL: 600 }, root);
  const { propose } = ChangeQueue.prototype;
  const proposals = t.mock.method(ChangeQueue.prototype, 'propose');
  /** Lets another call overtake the next proposal, as it would if the member that checks the write lagged. */
  const overtaken = async (other: () => Promise<unknown>, method: string, request: object) => {
    proposals.mock.mockImplementationOnce(async function (this: ChangeQueue, write: SingleRequest) {
      await other();
      return await propose.call(this, write);
    });
    const { code = status.OK }: { code?: number } = await client.call(method, request, alice);
    return code;
  };
  const revoke = () => client.call('Auth.UserRevokeRole', { name: 'alice', role: 'app' }, root);
  for (const [method, request] of Object.entries({
    'KV.Put': keys('a'),
    'KV.Txn': { success: [{ requestPut: keys('a') }] },
    'KV.DeleteRange': keys('a', 'c'),
    'Lock.Lock': { name: Buffer.from('a'), lease: 7 },
  })) {
    assert.equal(await overtaken(revoke, method, request), status.PERMISSION_DENIED, method);
    await client.call('Auth.UserGrantRole', { user: 'alice', role: 'app' }, root);
  }
  assert.equal(
    await overtaken(() => client.call('Auth.RoleAdd', { name: 'other' }, root), 'KV.Put', keys('b')),
    status.OK,
  );
  const { header }: { header?: { revision: bigint } } = await client.call('KV.Range', keys('b'), root);
  assert.equal(header?.revision, 2n);
});

test('denies a linearizable read during which the member learns that authentication is enabled', async (t) => {
  const { client } = await startMember(t, { listenPeerUrls: ['http://127.0.0.1:0'] });
  await run(client, SETUP);
  const { read } = Member.prototype;
  const reads = t.mock.method(Member.prototype, 'read');
  for (const [method, request] of Object.entries({
    'KV.Range': keys('a'),
    'Auth.UserList': {},
    'Auth.RoleList': {},
    'Cluster.MemberList': { linearizable: true },
    'Maintenance.Alarm': {},
  })) {
    reads.mock.mockImplementationOnce(async function (this: Member, ...args) {
      await run(client, [ENABLE]);
      return (await read.apply(this, args)) as never;
    });
    const { details }: { details?: string } = await client.call(method, request);
    assert.equal(details, 'etcdserver: user name is empty', method);
    await run(client, [['root', 'Auth.AuthDisable', {}]]);
  }
});

test('catches up before it checks the keys of a lease that a call changes', async (t) => {
  const { client, keys: store } = await startEnabled(t);
  const alice = await login(client, 'alice');
  const { read } = Member.prototype;
  const reads = t.mock.method(Member.prototype, 'read');
  const [key, lease] = [Buffer.from('z'), 7n];
  await storeNodeOf(store).propose({ type: 'grant', lease, ttlMs: 600_000 });
  for (const [method, request] of Object.entries({
    'KV.Put': { ...keys('a'), lease },
    'KV.Txn': { success: [{ requestTxn: { success: [{ requestPut: { ...keys('a'), lease } }] } }] },
    'Election.Proclaim': { leader: { ...keys('a'), lease } },
    'Lock.Lock': { name: Buffer.from('a'), lease },
    'Lease.LeaseRevoke': { ID: lease },
  })) {
    // The member applies this put only while it catches up, as it would if it lagged.
    reads.mock.mockImplementationOnce(async function (this: Member, ...args) {
      await storeNodeOf(store).propose({ type: 'put', key, value: key, lease });
      return (await read.apply(this, args)) as never;
    });
    const { code }: { code?: number } = await client.call(method, request, alice);
    assert.equal(code, status.PERMISSION_DENIED, method);
    await storeNodeOf(store).propose({ type: 'delete', key });
  }
});

test('does not list forbidden keys of a lease that is revoked during the call', async (t) => {
  const { client, keys: store } = await startEnabled(t);
  const alice = await login(client, 'alice');
  const [key, lease] = [Buffer.from('z'), 7n];
  const { read } = Member.prototype;
  t.mock.method(Member.prototype, 'read').mock.mockImplementationOnce(async function (this: Member, ...args) {
    await storeNodeOf(store).propose({ type: 'grant', lease, ttlMs: 600_000, put: { key, value: key } });
    return (await read.apply(this, args)) as never;
  });
  t.mock.method(store, 'leaseLeftMs', () =>
    storeNodeOf(store)
      .propose({ type: 'revoke', lease })
      .then(() => null),
  );
  const { code }: { code?: number } = await client.call('Lease.LeaseTimeToLive', { ID: lease, keys: true }, alice);
  assert.equal(code, status.PERMISSION_DENIED);
});

test('restores no password for a user whom the snapshot marks as having none', () => {
  const { users } = readAuth({
    *rows(bucket) {
      for (const noPassword of bucket === 'authUsers' ? [false, true] : []) {
        const user = { name: `${noPassword}`, password: 'hash', options: { noPassword } };
        yield [Buffer.from(user.name), Buffer.from(encodeMessage('StoredUser', user))];
      }
    },
  });
  assert.deepEqual(
    users.map(({ password }) => password),
    ['hash', null],
  );
});

test('accepts a bcrypt hash in place of a password, and rejects a password that bcrypt would truncate', async (t) => {
  const { client } = await startEnabled(t);
  const root = await login(client, 'root');
  const add = async (fields: object) =>
    ((await client.call('Auth.UserAdd', { name: 'bob', ...fields }, root)) as { code?: number }).code;
  assert.equal(await add({ hashedPassword: btoa('bob') }), status.INVALID_ARGUMENT);
  assert.equal(await add({ password: 'x'.repeat(73) }), status.INVALID_ARGUMENT);
  assert.equal(await add({ hashedPassword: btoa(await new Passwords().hash('bob')) }), undefined);
  await login(client, 'bob');
  assert.ok('code' in (await client.call('Auth.Authenticate', { name: 'bob', password: '' })));
});

test('accepts a JSON Web Token until it expires or the users change, and only with the configured key', async (t) => {
  const folder = quickDirectory();
  t.after(() => rmSync(folder, { recursive: true }));
  const fileOf = (name: string, content: string): string => {
    writeFileSync(join(folder, name), content);
    return join(folder, name);
  };
  const { cert, key } = makeCertificate('issuer');
  const [publicKeyFile, privateKeyFile] = [fileOf('cert', cert), fileOf('key', key)];
  const otherKeyFile = fileOf('other', makeCertificate('other').key);
  const signMethod = 'ES256';
  const user = { name: 'a', password: null, roles: [] };
  const auth = { tokenKey: 'key', revision: 5, users: [user], roles: [] };
  const verifier = await jsonWebTokens({ signMethod, publicKeyFile });
  const token = (await jsonWebTokens({ signMethod, privateKeyFile, ttlMs: 2000 })).issue(auth, user, 1000);
  assert.equal(verifier.userOf(auth, token, 2999), user);
  assert.throws(() => verifier.userOf(auth, token, 3000), /invalid auth token/);
  assert.throws(() => verifier.userOf({ ...auth, revision: 6 }, token, 1000), /revision of auth store is old/);
  assert.throws(() => verifier.issue(auth, user, 1000), /verification only/);
  const foreign = (await jsonWebTokens({ signMethod, privateKeyFile: otherKeyFile })).issue(auth, user, 1000);
  assert.throws(() => verifier.userOf(auth, foreign, 1000), /invalid auth token/);
  await assert.rejects(jsonWebTokens({ signMethod, publicKeyFile, privateKeyFile: otherKeyFile }), { code: 'CONFIG' });
  await assert.rejects(jsonWebTokens({ signMethod: 'none' }), { code: 'CONFIG' });
});

test('carries users, roles and passwords to etcd and back in snapshots', { skip }, async (t) => {
  const folder = quickDirectory();
  const save = async (client: ApiClient, name: string): Promise<string> => {
    const parts = await client.listen('Maintenance.Snapshot', {}, await login(client, 'root')).toArray();
    writeFileSync(join(folder, name), Buffer.concat(parts.map(({ blob }) => blob)));
    return join(folder, name);
  };
  const steps: readonly Step[] = [
    [null, 'KV.Range', keys('a')],
    ['alice', 'KV.Put', keys('a')],
    ['alice', 'KV.Put', keys('d')],
    ['root', 'Auth.RoleGet', { role: 'app' }],
    ['root', 'Auth.UserGet', { name: 'alice' }],
  ];
  const { client } = await startEnabled(t);
  const expected = await run(client, steps);
  const real = await RealEtcd.start(await save(client, 'own.db'));
  const realClient = new ApiClient(real.address);
  t.after(() => {
    realClient.close();
    return real.stop();
  });
  assert.deepEqual(await run(realClient, steps), expected);
  await run(realClient, [['root', 'Auth.UserAdd', { name: 'bob', password: 'bob' }]]);
  const dataDir = join(folder, 'data');
  await restoreSnapshot({ file: await save(realClient, 'etcd.db'), dataDir });
  const restored = await startMember(t, { dataDir, listenPeerUrls: ['http://127.0.0.1:0'] });
  t.after(() => rmSync(folder, { recursive: true }));
  assert.deepEqual(await run(restored.client, steps), expected);
  await login(restored.client, 'bob');
});
