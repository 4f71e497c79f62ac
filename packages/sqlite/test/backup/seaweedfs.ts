/** A real S3 server for tests. */
import { spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { CreateBucketCommand, PutObjectCommand } from '@aws-sdk/client-s3';
import { freeAddresses } from '../../../../test/support/free-addresses.ts';
import { nowMs, pause } from '../../src/system/pause.ts';
import { BUCKET, CREDENTIALS, clientFor } from './store-option.ts';

const START_TIMEOUT_MS = 120_000;

export const S3_ENVIRONMENT: Readonly<Record<string, string>> = Object.fromEntries([
  ['AWS_ACCESS_KEY_ID', CREDENTIALS.accessKeyId],
  ['AWS_SECRET_ACCESS_KEY', CREDENTIALS.secretAccessKey],
  ['AWS_EC2_METADATA_DISABLED', 'true'],
]);

export function hasSeaweedFs(): boolean {
  return spawnSync('weed', ['version']).status === 0;
}

/** Calls `use` with the location of an empty store, for `storeAt`: a directory, or the URL of SeaweedFS. */
export async function withLocation<T>(isS3: boolean, use: (location: string) => Promise<T>): Promise<T> {
  const directory = mkdtempSync(join(tmpdir(), 'zlayer-store-'));
  try {
    return await (isS3 ? withServer(directory, use) : use(directory));
  } finally {
    rmSync(directory, { recursive: true });
  }
}

/** @param variables Added to the environment of the server. */
export async function withServer<T>(
  directory: string,
  use: (endpoint: string) => Promise<T>,
  variables: NodeJS.ProcessEnv = {},
): Promise<T> {
  const names = ['s3', 'master', 'volume', 'filer'].flatMap((name) => [`${name}.port`, `${name}.port.grpc`]);
  const addresses = await freeAddresses(names.length);
  const { hostname } = new URL(`http://${addresses[0]}`);
  const flags = [
    ...names.map((name, at) => `-${name}=${addresses[at]?.split(':').at(-1)}`),
    ...[`-dir=${directory}`, `-ip=${hostname}`, `-ip.bind=${hostname}`, '-s3', '-s3.port.iceberg=0'],
    ...['-master.peers=none', '-master.telemetry=false', '-master.volumeSizeLimitMB=1024'],
    ...['-volume.max=100', '-volume.minFreeSpace=0'],
  ];
  const env = { ...process.env, ...S3_ENVIRONMENT, ...variables };
  const server = spawn('weed', ['server', ...flags], { cwd: directory, env, stdio: 'ignore' });
  await once(server, 'spawn');
  const exited = once(server, 'exit');
  try {
    await createBucket(`http://${addresses[0]}`, () => server.exitCode === null);
    return await use(`http://${addresses[0]}`);
  } finally {
    server.kill('SIGKILL');
    await exited;
  }
}

/** The server accepts connections before it can store objects. */
async function createBucket(endpoint: string, isRunning: () => boolean): Promise<void> {
  const client = await clientFor(endpoint);
  for (let startMs = nowMs(), hasBucket = false; ; await pause(100)) {
    try {
      if (!hasBucket) {
        await client.send(new CreateBucketCommand({ Bucket: BUCKET }));
        hasBucket = true;
      }
      await client.send(new PutObjectCommand({ Bucket: BUCKET, Key: 'ready', Body: new Uint8Array(100_000) }));
      return client.destroy();
    } catch (error) {
      if (!isRunning() || nowMs() - startMs > START_TIMEOUT_MS) {
        throw new Error('SeaweedFS did not start', { cause: error });
      }
    }
  }
}
