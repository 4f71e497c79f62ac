/** The product `sqlite`, through remote SQL, with a continuous backup in a directory that all pods mount. */
import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import { listBackups, recoverDatabase } from 'zlayer-sqlite';
import { eventually, Failure } from '../support/failure.ts';
import { sendRequest } from '../support/http.ts';
import { makeVolume } from './container.ts';
import { BACKUP, type Post, type Product, restoreVolumes, SafeError, scaleNodes } from './product.ts';
import { READY_TIMEOUT_MS, type Release } from './release.ts';

const SCHEMA = 'CREATE TABLE write (id INTEGER)';
/** Runs for long enough to be probed, and then fails. */
const FAILING_MIGRATION = `DELETE FROM write;
  CREATE TABLE number (value INTEGER CHECK (value < 0));
  WITH RECURSIVE n (value) AS (SELECT 1 UNION ALL SELECT value + 1 FROM n WHERE value < 2000000)
    INSERT INTO number SELECT max(value) FROM n`;
const SELECT_IDS = 'SELECT json_group_array(id) AS ids FROM write';

/** A backup that is further behind is reported as `BACKUP_FAILS`. */
const BACKUP_LAG_MAX_MS = 60_000;
/** The log's time is estimated from the clocks of several processes, each rounded to a millisecond. */
const CLOCK_ERROR_MS = 2;
const BACKUP_POLL_MS = 700;
const PROBE_TIMEOUT_MS = 10_000;

export const sqlite: Product = {
  groupCount: 1,
  safeStatuses: [503],
  hasClientTls: true,
  values(release, isFailing) {
    const migrations = makeVolume(join(release.machine.dataDirectory, isFailing ? 'failing-migrations' : 'migrations'));
    for (const [index, text] of (isFailing ? [SCHEMA, FAILING_MIGRATION] : [SCHEMA]).entries()) {
      writeFileSync(join(migrations, `${index}.sql`), text);
    }
    const volumes = Object.entries({ migrations, backup: storeOf(release) });
    return {
      volumes: volumes.map(([name, path]) => ({ name, hostPath: { path } })),
      volumeMounts: volumes.map(([name]) => ({ name, mountPath: `/${name}` })),
      env: [
        { name: 'ZLAYER_SQLITE_MIGRATIONS', value: '/migrations' },
        { name: 'ZLAYER_SQLITE_BACKUP', value: '/backup' },
        // The extension that limits statements exists only in a built package.
        { name: 'ZLAYER_SQLITE_STATEMENT_LIMIT_MS', value: 'Infinity' },
      ],
    };
  },
  write: (post, _, id) => execute(post, `INSERT INTO write VALUES (${id})`),
  read: async (post) => JSON.parse(await execute(post, SELECT_IDS)),
  scale: scaleNodes,
  async backUp(release, to) {
    const startMs = Date.now();
    await eventually(
      async () => {
        const endMs = (await listBackups(storeOf(release))).at(-1)?.to.time.getTime() ?? 0;
        assert.ok(endMs > startMs + CLOCK_ERROR_MS || Date.now() > startMs + BACKUP_LAG_MAX_MS, 'the backup is behind');
        await checkBackupHealth(release);
      },
      READY_TIMEOUT_MS,
      BACKUP_POLL_MS,
    );
    const { time } = await recoverDatabase({ store: storeOf(release), to }).catch((error) => {
      throw new Failure('violation', `no pod reports BACKUP_FAILS, but the restore failed: ${error}`);
    });
    return { asOfMs: Math.max(time.getTime() - CLOCK_ERROR_MS, startMs) };
  },
  readBackup(path) {
    using file = new DatabaseSync(path);
    return JSON.parse(String(file.prepare(SELECT_IDS).get()?.['ids']));
  },
  async restore(release, from) {
    await release.install({ maintenance: true });
    await restoreVolumes(release, from, release.ordinals, `zlayer-sqlite restore ${BACKUP} --to /data/node`);
  },
};

function storeOf({ machine, name }: Pick<Release, 'name' | 'machine'>): string {
  return join(machine.dataDirectory, `store-${name}`);
}

async function checkBackupHealth({ pods, secrets }: Release): Promise<void> {
  const headers = { authorization: `Bearer ${secrets['tokens']?.['prometheus']?.trim()}` };
  for (const pod of pods) {
    const request = { host: pod.ip, port: pod.port('operations'), path: '/readyz', headers, agent: false };
    const outcome = await sendRequest(request, PROBE_TIMEOUT_MS);
    assert.ok(outcome.type === 'response' && outcome.status === 200, `${pod.name} is not ready`);
    const { reasons }: { reasons: { code: string }[] } = JSON.parse(outcome.body);
    assert.ok(!reasons.some(({ code }) => code === 'BACKUP_FAILS'), outcome.body);
  }
}

interface Result {
  readonly error?: { readonly code: string; readonly message: string };
  readonly response: { readonly result: { readonly rows: { readonly value: string }[][] } };
}

/** Returns the first value of the result, if any. */
async function execute(post: Post, sql: string): Promise<string> {
  const requests = [{ type: 'execute', stmt: { sql } }, { type: 'close' }];
  const [{ error, response }] = (await post<{ results: [Result] }>('/v2/pipeline', { requests })).results;
  if (error !== undefined) {
    const message = `${error.code}: ${error.message}`;
    throw ['TIMEOUT', 'BUSY', 'STOPPED'].includes(error.code) ? new SafeError(message) : new Error(message);
  }
  return response.result.rows[0]?.[0]?.value ?? '';
}
