/** Runs the installed PostgreSQL on loopback: a primary and two standbys, one of which must flush every commit. */
import { execFile, execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { chownSync, existsSync, globSync, readFileSync, realpathSync, writeFileSync } from 'node:fs';
import { delimiter, dirname, join } from 'node:path';
import { createInterface } from 'node:readline';
import { setTimeout as sleep } from 'node:timers/promises';
import { promisify } from 'node:util';
import { Pool } from 'pg';
import { freeAddresses } from '../../../test/support/free-addresses.ts';
import { makeScratch } from '../support/disk.ts';
import { Latencies, type LoadResult } from '../support/load.ts';

export interface Postgresql extends AsyncDisposable {
  /** Connections to the primary. */
  readonly pool: Pool;
  readonly version: string;
  /** Measures a script with prepared statements over a Unix socket, for whole seconds, after a warm-up. */
  pgbench(script: string, clients: number, seconds: number): Promise<LoadResult>;
  /** Adds to a load the time until both standbys have replayed it, and the CPU time of all servers. Forces no checkpoint. */
  measure(run: () => Promise<LoadResult>): Promise<LoadResult>;
}

interface Server extends AsyncDisposable {
  readonly pid: number;
  readonly pool: Pool;
}

const USER = 'bench';
const STANDBYS = ['standby1', 'standby2'];
const START_TIMEOUT_MS = 30_000;
const TICK_US = 10_000;
/** A slow machine opens at least this many. */
const CONNECTIONS_PER_SECOND = 100;
/** In Linux's abstract namespace, because the path of a scratch folder may be too long for a socket. */
const SOCKET_FOLDER = '@bench';
/** The data of every benchmark fits in the buffers, and its volume causes no checkpoint. */
const SIZES = ['shared_buffers=512MB', 'max_wal_size=16GB', 'max_connections=300'];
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
  const servers = [cleanup.use(await startServer(programs, directory, 'primary', primaryPort))];
  for (const [at, name] of STANDBYS.entries()) {
    const primary = `host=127.0.0.1 port=${primaryPort} user=${USER} application_name=${name}`;
    run('pg_basebackup', `--pgdata=${name}`, `--dbname=${primary}`, '--write-recovery-conf', '--checkpoint=fast');
    servers.push(cleanup.use(await startServer(programs, directory, name, standbyPorts[at] ?? '')));
  }
  const pool = connect(primaryPort, connections);
  cleanup.defer(() => pool.end());
  await waitForQuorum(pool);
  const version = /\d+\.\d+/.exec(run('postgres', '--version'))?.[0] ?? '';
  const measured: Postgresql['measure'] = (load) => measure(pool, servers, load);
  return Object.assign(cleanup.move(), {
    pool,
    version,
    measure: measured,
    pgbench: pgbenchOf(programs, primaryPort, measured),
  });
}

/** pgbench's time includes connecting, and each new backend has to fill its caches. The warm-up covers both. */
function pgbenchOf(programs: string, port: string, measured: Postgresql['measure']): Postgresql['pgbench'] {
  return async (script, clients, seconds) => {
    await using cleanup = new AsyncDisposableStack();
    const { directory: cwd } = cleanup.adopt(await makeScratch(), (scratch) => scratch.remove());
    writeFileSync(join(cwd, 'script.sql'), script);
    const warmUpSeconds = Math.ceil(clients / CONNECTIONS_PER_SECOND);
    const args = [
      ...['--no-vacuum', '--protocol=prepared', '--file=script.sql', '--log'],
      ...[`--client=${clients}`, `--time=${warmUpSeconds + Math.ceil(seconds)}`],
      ...[`--host=${SOCKET_FOLDER}`, `--port=${port}`, `--username=${USER}`, 'postgres'],
    ];
    const running = promisify(execFile)(join(programs, 'pgbench'), args, { cwd });
    await Promise.race([running, sleep(1000 * warmUpSeconds)]);
    return await measured(async () => {
      const startMs = Date.now();
      const beforeUs = cpuUsOf(process.pid).ended + cpuUsOf(running.child.pid ?? Number.NaN).own;
      await running;
      const cpuUs = cpuUsOf(process.pid).ended - beforeUs;
      return { cpuUs, ...readPgbenchLog(join(cwd, `pgbench_log.${running.child.pid}`), startMs) };
    });
  };
}

/** Counts the transactions that ended after `startMs`. */
function readPgbenchLog(path: string, startMs: number): Omit<LoadResult, 'cpuUs'> {
  const latencies = new Latencies();
  let lastMs = startMs + 1;
  for (const line of readFileSync(path, 'utf8').split('\n')) {
    const [, , latencyUs = 0, , endSeconds = 0, endUs = 0] = line.split(' ').map(Number);
    const endMs = 1000 * endSeconds + endUs / 1000;
    if (endMs > startMs) {
      latencies.record(latencyUs / 1000);
      lastMs = endMs;
    }
  }
  return { operations: latencies.count, seconds: (lastMs - startMs) / 1000, ...latencies.percentiles() };
}

async function measure(pool: Pool, servers: readonly Server[], run: () => Promise<LoadResult>): Promise<LoadResult> {
  const totalUs = (): number => servers.reduce((sum, { pid }) => sum + serverCpuUs(pid), 0);
  const beforeUs = totalUs();
  const result = await run();
  const { rows } = await pool.query('SELECT pg_current_wal_flush_lsn() AS position');
  const startMs = performance.now();
  for (const { pool: standby } of servers.slice(1)) {
    while ((await standby.query('SELECT 1 WHERE pg_last_wal_replay_lsn() < $1', [rows[0].position])).rowCount !== 0) {
      await sleep(1);
    }
  }
  const seconds = result.seconds + (performance.now() - startMs) / 1000;
  return { ...result, seconds, cpuUs: result.cpuUs + totalUs() - beforeUs };
}

/** Returns the CPU time of a process, and that of its children that have ended. */
function cpuUsOf(pid: number): { readonly own: number; readonly ended: number } {
  const fields = readFileSync(`/proc/${pid}/stat`, 'utf8').split(') ')[1]?.split(' ') ?? [];
  const sumAt = (at: number): number => (Number(fields[at]) + Number(fields[at + 1])) * TICK_US;
  return { own: sumAt(11), ended: sumAt(13) };
}

function serverCpuUs(pid: number): number {
  const children = readFileSync(`/proc/${pid}/task/${pid}/children`, 'utf8').match(/\d+/g) ?? [];
  const { own, ended } = cpuUsOf(pid);
  try {
    return children.reduce((sum, child) => sum + cpuUsOf(Number(child)).own, own + ended);
  } catch {
    // A backend has just ended, so its time has moved to the server.
    return serverCpuUs(pid);
  }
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

function connect(port: string, max: number): Pool {
  return new Pool({
    host: '127.0.0.1',
    port: Number(port),
    user: USER,
    database: 'postgres',
    max,
    idleTimeoutMillis: 0,
  });
}

/** Resolves when the server accepts connections. */
async function startServer(programs: string, cwd: string, name: string, port: string): Promise<Server> {
  const settings = [
    `port=${port}`,
    'listen_addresses=127.0.0.1',
    `unix_socket_directories=${SOCKET_FOLDER}`,
    ...SIZES,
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
  const pool = connect(port, 1);
  const stop = async (): Promise<void> => {
    await pool.end();
    server.kill('SIGQUIT');
    await exit;
  };
  return { pid: server.pid ?? Number.NaN, pool, [Symbol.asyncDispose]: stop };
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
