import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';

/** Calls `run` with a temporary report directory. */
export async function withReports(run: (directory: string) => Promise<void>): Promise<void> {
  const directory = await mkdtemp(join(tmpdir(), 'zlayer-reports-'));
  try {
    await run(directory);
  } finally {
    await rm(directory, { recursive: true });
  }
}
