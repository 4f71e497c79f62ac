import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { existsSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { resolveOptions } from '../src/start/resolve-options.ts';
import { startEtcd } from '../src/start/start-etcd.ts';
import { ApiClient } from './support/api-client.ts';
import { quickDirectory } from './support/quick-directory.ts';

const skip = process.platform === 'win32' && 'needs Unix domain sockets';

test('serves on a Unix socket, and replaces only that of a killed process', { skip }, async (t) => {
  const directory = quickDirectory();
  const [socket, file] = [join(directory, 'socket'), join(directory, 'file')];
  const start = (path: string) => startEtcd({ inMemory: true, listenClientUrls: [`unix://${path}`] });
  const listenAndDie = `net.createServer().listen(process.argv[1], () => process.kill(process.pid, 'SIGKILL'))`;
  spawnSync(process.execPath, ['-e', listenAndDie, socket]);
  assert.ok(existsSync(socket));
  const etcd = await start(socket);
  t.after(async () => {
    await etcd[Symbol.asyncDispose]();
    rmSync(directory, { recursive: true });
  });
  writeFileSync(file, 'kept');
  for (const path of [socket, file]) {
    await assert.rejects(start(path), { code: 'CONFIG', message: /not in use/ });
  }
  assert.equal(readFileSync(file, 'utf8'), 'kept');
  const client = new ApiClient(etcd.clientAddresses[0] ?? '');
  assert.ok('header' in (await client.call('KV.Put', { key: Buffer.from('a') })));
  client.close();
});

test('requires a certificate for a Unix socket with TLS', () => {
  assert.throws(() => resolveOptions({ listenClientUrls: ['unixs://socket'] }), /requires certFile and keyFile/);
});
