/** How `s3Store` and the commands use Amazon's client: the limit on stalls, checksums, and the region. */
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import crypto from 'node:crypto';
import { once } from 'node:events';
import { writeFileSync } from 'node:fs';
import { createServer, type RequestListener } from 'node:http';
import { Readable } from 'node:stream';
import { buffer } from 'node:stream/consumers';
import { type TestContext, test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { until } from '../../../../test/support/until.ts';
import { FakeTime } from '../../../consensus/test/support/fake-time.ts';
import { s3Store } from '../../src/backup/s3.ts';
import type { BackupStore } from '../../src/backup/store.ts';
import { openStore } from '../../src/cli/store-commands.ts';
import { SYSTEM_TIME } from '../../src/system/pause.ts';
import { newPath } from '../support/replica.ts';
import { S3_ENVIRONMENT } from './seaweedfs.ts';
import { BUCKET, clientFor } from './store-option.ts';

const TIMEOUT_MS = 30_000;
const MIB = 1024 * 1024;
const EMPTY_LISTING = '<ListBucketResult><IsTruncated>false</IsTruncated></ListBucketResult>';

async function serve(t: TestContext, listener: RequestListener): Promise<string> {
  const server = createServer(listener);
  await once(server.listen(0, '127.0.0.1'), 'listening');
  t.after(() => server.close().closeAllConnections());
  return `http://127.0.0.1:${Object(server.address()).port}`;
}

async function storeOf(t: TestContext, listener: RequestListener): Promise<BackupStore> {
  return s3Store(await clientFor(await serve(t, listener)), { bucket: BUCKET });
}

/** Puts the store's timer in virtual time. `restarts` counts how often it was set. */
function fakeTimers(t: TestContext): { readonly time: FakeTime; restarts(): number } {
  const time = new FakeTime();
  const { mock } = t.mock.method(SYSTEM_TIME.timers, 'setTimer', time.setTimer.bind(time));
  return { time, restarts: () => mock.callCount() };
}

for (const method of ['get', 'list'] as const) {
  test(`a slow ${method} continues while bytes arrive, and ends when they stop`, async (t) => {
    const { time, restarts } = fakeTimers(t);
    let stalls = false;
    const store = await storeOf(t, async (_request, response) => {
      for (const piece of EMPTY_LISTING.match(/.{1,15}/g) ?? []) {
        const before = restarts();
        response.write(piece);
        await until(() => restarts() > before);
        time.tick(TIMEOUT_MS - 1);
      }
      return stalls ? time.tick(TIMEOUT_MS) : response.end();
    });
    const onProgress = t.mock.fn();
    const call = () =>
      method === 'get' ? store.get('a', undefined, onProgress) : Readable.from(store.list('a/')).toArray();
    await call();
    assert.equal(onProgress.mock.callCount() >= 5, method === 'get');
    stalls = true;
    await assert.rejects(call(), { code: 'TIMEOUT', message: /no progress/ });
  });
}

test('a slow upload continues while the store reads it, and ends if no response follows', async (t) => {
  const { time } = fakeTimers(t);
  let stalls = false;
  const store = await storeOf(t, async (request, response) => {
    // 200 kB/s, which takes 5.6 minutes in all.
    for await (const chunk of request) {
      time.tick(Math.floor(chunk.byteLength / 200));
    }
    return stalls ? time.tick(9 * TIMEOUT_MS) : response.setHeader('etag', '"1"').end();
  });
  const onProgress = t.mock.fn();
  await store.put('a', new Uint8Array(64 * MIB), undefined, onProgress);
  assert.ok(time.nowMs() > 9 * TIMEOUT_MS && onProgress.mock.callCount() > 64);
  stalls = true;
  await assert.rejects(store.put('a', new Uint8Array(8 * MIB)), { code: 'TIMEOUT' });
});

test('the client can repeat a large upload, whose body is signed', async (t) => {
  const bytes = crypto.randomBytes(MIB + 1);
  const received: unknown[] = [];
  const store = await storeOf(t, async (request, response) => {
    received.push([bytes.equals(await buffer(request)), request.headers['x-amz-content-sha256']]);
    response.writeHead(received.length === 1 ? 500 : 200, { etag: '"1"' }).end();
  });
  await store.put('a', bytes);
  const expected = [true, crypto.hash('sha256', bytes)];
  assert.deepEqual(received, [expected, expected]);
});

test("without MD5, an upload keeps the client's checksum", async (t) => {
  const client = await clientFor('http://127.0.0.1:1');
  const names: string[] = [];
  // Ends each call after the step `build`, so nothing is signed or sent.
  client.middlewareStack.add(
    () =>
      async ({ request }) => {
        names.push(...Object.keys(Object(request).headers).filter((name) => /md5|crc32/.test(name)));
        return { response: { headers: {} }, output: { ETag: '"1"', $metadata: {} } };
      },
    { step: 'finalizeRequest', priority: 'high' },
  );
  Object.assign(client.config, { disableS3ExpressSessionAuth: true });
  await s3Store(client, { bucket: 'backups--usw2-az1--x-s3' }).put('a', Uint8Array.of(1));
  t.mock.method(crypto, 'getFips', () => 1);
  await s3Store(client, { bucket: BUCKET }).put('a', Uint8Array.of(1));
  assert.deepEqual(names, ['x-amz-checksum-crc32', 'x-amz-checksum-crc32']);
});

test('with an endpoint, the region comes from the variables, then from the files, and is otherwise us-east-1', async (t) => {
  const regions: unknown[] = [];
  const endpoint = await serve(t, (request, response) => {
    regions.push(request.headers.authorization?.split('/')[2]);
    response.end(EMPTY_LISTING);
  });
  const file = `${newPath(t)}-config`;
  writeFileSync(file, '[default]\nregion = garage\n');
  const main = fileURLToPath(new URL('../../src/cli/main.ts', import.meta.url));
  const command = ['--conditions=zlayer-source', main, 'history', `s3://${BUCKET}`, '--endpoint', endpoint];
  for (const [expected, more] of Object.entries({
    ceph: { AWS_REGION: 'ceph' },
    garage: {},
    'us-east-1': { AWS_CONFIG_FILE: `${file}-missing` },
  })) {
    const env = { ...S3_ENVIRONMENT, AWS_CONFIG_FILE: file, AWS_SHARED_CREDENTIALS_FILE: `${file}-missing`, ...more };
    await once(execFile(process.execPath, command, { env }), 'close');
    assert.deepEqual(new Set(regions.splice(0)), new Set([expected]));
  }
});

test('the command disables the metadata service while the client looks for a region', async (t) => {
  const missing = `${newPath(t)}-missing`;
  const name = 'AWS_EC2_METADATA_DISABLED';
  const events: string[] = [];
  const { env } = process;
  t.after(() => Object.assign(process, { env }));
  // The variable is set throughout, so that even a failure of this test contacts nothing.
  const variables: NodeJS.ProcessEnv = {
    ...S3_ENVIRONMENT,
    AWS_CONFIG_FILE: missing,
    AWS_SHARED_CREDENTIALS_FILE: missing,
  };
  process.env = new Proxy(variables, {
    get(target, key) {
      events.push(...(key === name ? ['read'] : []));
      return Reflect.get(target, key);
    },
    set(_target, key, value) {
      events.push(`${String(key)}=${value}`);
      return true;
    },
  });
  const { close } = await openStore(`s3://${BUCKET}`, { endpoint: 'http://127.0.0.1:1' });
  close?.();
  assert.deepEqual(events, ['read', `${name}=true`, 'read', `${name}=true`]);
});
