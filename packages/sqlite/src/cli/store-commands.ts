/** The commands that read a continuous backup. */
import type { S3Client } from '@aws-sdk/client-s3';
import type { Command } from 'commander';
import { type BackupPoint, listBackups, type RecoveryProgress, recoverDatabase } from '../backup/recover.ts';
import type { BackupStore } from '../backup/store.ts';
import { nowMs } from '../system/pause.ts';
import { parseEndpoint, parseName, parsePath, parsePosition, parseStore, parseTime } from './arguments.ts';

interface StoreOptions {
  readonly endpoint?: string | undefined;
}

interface RecoverFlags extends StoreOptions {
  readonly to: string;
  readonly time?: Date;
  readonly position?: number;
  readonly clusterId?: string;
}

const STORE_HELP = 'a directory, or s3://BUCKET/PREFIX';
const ENDPOINT_HELP = "the URL of an S3-compatible store other than Amazon's";
const METADATA_DISABLED = 'AWS_EC2_METADATA_DISABLED';
const PROGRESS_INTERVAL_MS = 1000;

export function addStoreCommands(program: Command, print: (line: string) => void): void {
  program
    .command('history')
    .description('list the periods that can be restored from a continuous backup')
    .argument('<store>', STORE_HELP, parseStore)
    .option('--endpoint <url>', ENDPOINT_HELP, parseEndpoint)
    .action(async (location: string, options: StoreOptions) => {
      const ranges = await withStore(location, options, listBackups);
      if (ranges.length === 0) {
        throw new RangeError(`no backup was found in ${location}`);
      }
      for (const { clusterId, from, to } of ranges) {
        print(`cluster ${clusterId}: ${describe(from)} to ${describe(to)}`);
      }
    });
  program
    .command('recover')
    .description('write the database as of a time or position from a continuous backup to a new file')
    .argument('<store>', STORE_HELP, parseStore)
    .requiredOption('--to <file>', 'the file to create', parsePath)
    .option('--time <time>', 'such as 2026-03-01T09:30:00Z (default: the end of the backup)', parseTime)
    .option('--position <n>', 'a value of database.position', parsePosition)
    .option('--cluster-id <id>', 'the cluster to restore, if several have written to the store', parseName)
    .option('--endpoint <url>', ENDPOINT_HELP, parseEndpoint)
    .action(async (location: string, flags: RecoverFlags) => {
      const { to, time, position, clusterId } = flags;
      const options = { to, time, position, clusterId, onProgress: progressPrinter(print) };
      const report = await withStore(location, flags, (store) => recoverDatabase({ ...options, store }));
      const note = report.isLatest ? ', which is the end of the backup' : '';
      print(`recovered ${to} from cluster ${report.clusterId} as of ${describe(report)}${note}`);
    });
}

async function withStore<T>(
  location: string,
  options: StoreOptions,
  use: (store: string | BackupStore) => Promise<T>,
): Promise<T> {
  const { store, close } = await openStore(location, options);
  return await use(store).finally(close);
}

/** Returns the store that a command line names. An idle store does not keep the process alive. */
export async function openStore(
  location: string,
  { endpoint }: StoreOptions,
): Promise<{ readonly store: string | BackupStore; readonly close?: () => void }> {
  const [, bucket, prefix] = /^s3:\/\/([^/]+)(?:\/(.+)?)?$/.exec(location) ?? [];
  if (bucket === undefined) {
    if (location.includes('://') || endpoint !== undefined) {
      throw new TypeError(`${location} is not of the form s3://BUCKET/PREFIX`);
    }
    return { store: location };
  }
  const { S3Client: Client } = await import('@aws-sdk/client-s3').catch((cause: unknown) => {
    throw new TypeError('an S3 store needs its client: npm install @aws-sdk/client-s3', { cause });
  });
  const { s3Store } = await import('../backup/s3.ts');
  const options = endpoint === undefined ? {} : { endpoint, forcePathStyle: true };
  const region = endpoint === undefined ? {} : { region: await configuredRegion(new Client(options)) };
  const client = new Client({ ...options, ...region });
  return { store: s3Store(client, { bucket, prefix }), close: () => client.destroy() };
}

/**
 * Returns the region in the AWS variables and files, as `client` resolves it, and destroys the client. If there is none,
 * it returns a default: most stores other than Amazon's ignore the region, but the client requires one.
 */
async function configuredRegion(client: S3Client): Promise<string> {
  // The client would otherwise ask EC2's metadata service, and has no option against that. The variable is restored,
  // because the credentials may come from that service.
  const before = process.env[METADATA_DISABLED];
  process.env[METADATA_DISABLED] = 'true';
  try {
    return await client.config.region();
  } catch (error) {
    if (Object(error).message !== 'Region is missing') {
      throw error;
    }
    return 'us-east-1';
  } finally {
    if (before === undefined) {
      delete process.env[METADATA_DISABLED];
    } else {
      process.env[METADATA_DISABLED] = before;
    }
    client.destroy();
  }
}

function progressPrinter(print: (line: string) => void): (progress: RecoveryProgress) => void {
  let printedMs = nowMs();
  return ({ step, done, total }) => {
    if (done === total || nowMs() - printedMs >= PROGRESS_INTERVAL_MS) {
      printedMs = nowMs();
      print(`${step}: ${done} of ${total} objects`);
    }
  };
}

function describe({ time, position }: BackupPoint): string {
  return `${time.toISOString()} (position ${position})`;
}
