/** Lets a node in another process use S3: its options are JSON, so there the store is the URL of a test server. */
import type { S3Client } from '@aws-sdk/client-s3';
import type { BackupStore } from '../../src/index.ts';

export const BUCKET = 'backups';
export const CREDENTIALS = { accessKeyId: 'test-key', secretAccessKey: 'test-secret' } as const;

export async function clientFor(endpoint: string): Promise<S3Client> {
  const { S3Client: Client } = await import('@aws-sdk/client-s3');
  return new Client({ endpoint, region: 'us-east-1', forcePathStyle: true, credentials: { ...CREDENTIALS } });
}

export async function storeAt(location: string): Promise<string | BackupStore> {
  if (!location.startsWith('http://')) {
    return location;
  }
  const { s3Store } = await import('../../src/backup/s3.ts');
  return s3Store(await clientFor(location), { bucket: BUCKET });
}
