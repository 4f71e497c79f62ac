/** Runs the installed PostgreSQL on loopback: a primary and two standbys, one of which must flush every commit. */
import { execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { chownSync, existsSync, globSync, realpathSync } from 'node:fs';
import { delimiter, dirname, join } from 'node:path';
import { createInterface } from 'node:readline';
import { setTimeout as sleep } from 'node:timers/promises';
import { Pool } from 'pg';
import { freeAddresses } from '../../../test/support/free-addresses.ts';
import { makeScratch } from '../support/disk.ts';

export interface Postgresql extends AsyncDisposable {
  /** Connections to the primary. */
  readonly pool: Pool;
  readonly version: string;
}

const USER = 'bench';
const STANDBYS = ['standby1', 'standby2'];
const START_TIMEOUT_MS = 30_000;
/** PostgreSQL refuses to run as root, so it then runs as the user `nobody`. */
const OWNER = process.getuid?.() === 0 ? { uid: 65_534, gid: 65_534 } : null;

/** @throws Error if PostgreSQL is not installed, or does not start */
export async function startPostgresql(connections: number): Promise<Postgresql> {
  const programs = findPrograms();
  const ports = (await freeAddresses(3)).map((address) => address.split(':')[1] ?? '');
  const [primaryPort = '', ...standbyPorts] = ports;
  await using cleanup = new AsyncDisposableStack();
  const { directory } = cleanup.adopt(await makeScratch(), (scratch) => scratch.remove());
  if (OWNER !== null) {
    chownSync(directory, OWNER.uid, OWNER.gid);
  }
  const run = (program: string, ...args: string[]): string =>
    execFileSync(join(programs, program), args, { ...OWNER, cwd: directory, encoding: 'utf8', stdio: 'pipe' });

  run('initdb', '--pgdata=primary', `--username=${USER}`, '--auth=trust', '--locale=C', '--no-sync');
  cleanup.defer(await startServer(programs, directory, 'primary', primaryPort));
  for (const [at, name] of STANDBYS.entries()) {
    const primary = `host=127.0.0.1 port=${primaryPort} user=${USER} application_name=${name}`;
    run('pg_basebackup', `--pgdata=${name}`, `--dbname=${primary}`, '--write-recovery-conf', '--checkpoint=fast');
    cleanup.defer(await startServer(programs, directory, name, standbyPorts[at] ?? ''));
  }
  const pool = new Pool({
    host: '127.0.0.1',
    port: Number(primaryPort),
    user: USER,
    database: 'postgres',
    max: connections,
    idleTimeoutMillis: 0,
  });
  cleanup.defer(() => pool.end());
  await waitForQuorum(pool);
  const version = /\d+\.\d+/.exec(run('postgres', '--version'))?.[0] ?? '';
  return Object.assign(cleanup.move(), { pool, version });
}

/** Returns the folder of the server's programs. Debian does not put them in PATH. */
function findPrograms(): string {
  const inPath = (process.env['PATH'] ?? '').split(delimiter).map((folder) => join(folder, 'postgres'));
  const server = [...inPath, ...globSync('/usr/lib/postgresql/*/bin/postgres').sort().reverse()].find(existsSync);
  if (server === undefined) {
    throw new Error(
      'the PostgreSQL server is not installed: install the package `postgresql` of Debian or conda-forge',
    );
  }
  // `PATH` may have a link to the server, but none to the other programs.
  return dirname(realpathSync(server));
}

/** Resolves when the server accepts connections, with the function that stops it. */
async function startServer(programs: string, cwd: string, name: string, port: string): Promise<() => Promise<void>> {
  const settings = [
    `port=${port}`,
    'listen_addresses=127.0.0.1',
    'unix_socket_directories=',
    `synchronous_standby_names=ANY 1 (${STANDBYS.join(', ')})`,
  ];
  // With pdeathsig, the kernel stops the server when this process exits, even after a SIGKILL.
  const command = ['--pdeathsig=QUIT', join(programs, 'postgres'), '-D', name, ...settings.map((each) => `--${each}`)];
  const server = spawn('setpriv', command, { ...OWNER, cwd, stdio: ['ignore', 'ignore', 'pipe'] });
  const exit = once(server, 'exit');
  await new Promise<void>((resolve, reject) => {
    let lastLine = '';
    exit.then(() => reject(new Error(`PostgreSQL's ${name} exited: ${lastLine}`)), reject);
    createInterface({ input: server.stderr }).on('line', (line) => {
      lastLine = line;
      if (line.includes('is ready to accept')) {
        resolve();
      }
    });
  });
  return async () => {
    server.kill('SIGQUIT');
    await exit;
  };
}

async function waitForQuorum(pool: Pool): Promise<void> {
  for (const endMs = performance.now() + START_TIMEOUT_MS; performance.now() < endMs; await sleep(50)) {
    const { rowCount } = await pool.query(`SELECT 1 FROM pg_stat_replication WHERE sync_state = 'quorum'`);
    if (rowCount === STANDBYS.length) {
      return;
    }
  }
  throw new Error(`PostgreSQL's standbys did not connect within ${START_TIMEOUT_MS} ms`);
}
