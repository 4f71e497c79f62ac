/**
 * Tests the clients and ORMs of remote SQL. Each runs the same INSERT in three steps: once outside a transaction, twice
 * in one that commits, and twice in one that rolls back. A step must store what it would in a file, or fail and store
 * nothing. The programs are in `fixtures`, and print "STEP ok" or "STEP failed: ERROR". Each client
 * runs directly, behind nginx, and behind nginx with `allowUnsafeTransactions`.
 *
 * It also runs the guide's Python example behind the guide's HAProxy, while that restarts.
 */
import assert from 'node:assert/strict';
import { execFile, spawn } from 'node:child_process';
import { once } from 'node:events';
import { cpSync, existsSync, mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { createInterface } from 'node:readline';
import { promisify } from 'node:util';
import { type Database, openDatabase, sql } from 'zlayer-sqlite';
import { findCodeBlocks, readRepositoryFile } from '../docs/markdown.ts';
import { freeAddresses } from '../support/free-addresses.ts';
import { until } from '../support/until.ts';
import { run } from './tools.ts';

interface Language {
  readonly fixture: string;
  /** A shell command that runs in the language's folder, once. */
  readonly install: string;
  readonly program: readonly [string, ...string[]];
  readonly clients: readonly string[];
}

const LANGUAGES = {
  javascript: {
    fixture: 'same-write.mjs',
    install: `echo {} > package.json && npm install --no-audit --ignore-scripts --legacy-peer-deps \
      @libsql/client@0.18.0 @libsql/hrana-client@0.10.0 @tursodatabase/serverless@1.4.1 libsql@0.5.29 \
      libsql-stateless-easy@1.8.0 kysely@0.29.10 @libsql/kysely-libsql@0.4.1 kysely-turso@0.1.1 drizzle-orm@0.45.4 \
      typeorm@1.1.4 @mikro-orm/core@7.2.16 @mikro-orm/libsql@7.2.16 sequelize@6.37.8 @libsql/sqlite3@0.3.1 sqlite3@6.0.1`,
    program: [process.execPath, 'same-write.mjs'],
    clients: [
      '@libsql/client',
      '@libsql/hrana-client',
      '@tursodatabase/serverless',
      'libsql',
      'libsql, prepared once',
      'libsql-stateless-easy',
      '@libsql/kysely-libsql',
      'kysely-turso',
      'drizzle',
      'typeorm',
      'typeorm, with its cache',
      '@mikro-orm/libsql',
      'sequelize',
    ],
  },
  python: {
    fixture: 'same_write.py',
    // libsql and aiolibsql have no build for Python 3.15.
    install: `python3.14 -m venv . && bin/pip install --quiet --no-compile libsql==0.1.11 aiolibsql==0.3.0 \
      turso-serverless==0.1.0`,
    program: ['bin/python', 'same_write.py'],
    clients: ['libsql', 'aiolibsql', 'turso-serverless'],
  },
  'python3.12': {
    fixture: 'same_write.py',
    // sqlalchemy-libsql crashes on Python 3.14. The last package requires 3.12, and an older SQLAlchemy than this one.
    install: `python3.12 -m venv . && bin/pip install --quiet --no-compile libsql==0.1.11 sqlalchemy==2.1.11 \
      sqlalchemy-libsql==0.2.0 && bin/pip install --quiet --no-deps sqlalchemy-libsql-native==0.1.0`,
    program: ['bin/python', 'same_write.py'],
    clients: ['sqlalchemy-libsql', 'sqlalchemy-libsql-native'],
  },
  go: {
    fixture: 'same-write.go',
    install:
      'go mod init same-write; go get github.com/tursodatabase/libsql-client-go@v0.0.0-20260528064733-9d5d30a29a60 && go mod tidy',
    program: ['go', 'run', 'same-write.go'],
    clients: ['libsql-client-go'],
  },
  rust: {
    fixture: 'same-write.rs',
    install: `cargo init --vcs none --name same-write; cargo add tokio --features macros,rt && \
      cargo add libsql@=0.10.1 --no-default-features --features remote,tls`,
    program: ['cargo', 'run', '--quiet', '--config', 'profile.dev.debug=false'],
    clients: ['libsql'],
  },
} as const satisfies Record<string, Language>;

/** The number of rows that each step stores in a file. */
const ROWS_IN_FILE = { outside: 1, commit: 2, rollback: 0 };
/** The transactions of these clients fail, as docs/reference/other-software.md says. All others must succeed. */
const FAILING = ['libsql, prepared once', 'typeorm, with its cache', 'libsql-stateless-easy', 'kysely-turso'];
const SERVERLESS = ['javascript @tursodatabase/serverless', 'python turso-serverless'];
const ON_LIBSQL = /^(?:javascript (?:libsql(?:,|$)|typeorm|@mikro-orm)|python(?! turso)|rust)/;
/** These clients begin a transaction before every write. */
const ALWAYS_BEGINNING = /^python/;

interface Route {
  readonly name: string;
  readonly hasProxy: boolean;
  readonly allowUnsafeTransactions: boolean;
}

const ROUTES: readonly Route[] = [
  { name: 'directly', hasProxy: false, allowUnsafeTransactions: false },
  { name: 'behind nginx', hasProxy: true, allowUnsafeTransactions: false },
  { name: 'behind nginx, with allowUnsafeTransactions', hasProxy: true, allowUnsafeTransactions: true },
];

const ROOT = resolve('.bench', 'sql-clients');
const SCHEMA = `CREATE TABLE item (id INTEGER PRIMARY KEY, step TEXT); CREATE TABLE transfer (id TEXT PRIMARY KEY);
  CREATE TABLE account (id TEXT PRIMARY KEY, cents INTEGER); INSERT INTO account VALUES ('a', 0), ('b', 0)`;
const TOKEN = 'the-token-of-writers';
const RESTARTS = 10;
/** Every tenth transfer waits for the balancer to end, before each of its five requests in turn. */
const TRANSFER_LOOP = `
import itertools, time

class PausingConnection:
    def __init__(self, *args, connect=libsql.connect, **options):
        self.inner = connect(*args, **options)

    def __getattr__(self, name):
        global stop_count
        if next(requests) == stop_count % 5 and success_count >= 10 * (stop_count + 1):
            stop_count += 1
            print("paused", flush=True)
            input()
        return getattr(self.inner, name)

libsql.connect = PausingConnection
success_count = stop_count = 0
for number in itertools.count():
    requests = itertools.count()
    try:
        transfer(str(number), "a", "b", 1)
        success_count += 1
        print(number, flush=True)
    except Exception:
        print("failed", flush=True)
        time.sleep(0.05)
`;

/** Prints one line for each client whose language and name match, and resolves with true if all are as expected. */
export async function testSqlClients(pattern: RegExp): Promise<boolean> {
  const results: boolean[] = [];
  for (const route of ROUTES) {
    console.log(`== ${route.name}`);
    const { hasProxy, allowUnsafeTransactions } = route;
    await withCluster({ nodeCount: 1, hasTokens: false, allowUnsafeTransactions }, async (database, [node]) => {
      const testAt = async (address: string): Promise<void> => {
        results.push(...(await testClients(pattern, route, database, `http://${address}`)));
      };
      const address = node?.sql ?? assert.fail();
      await (hasProxy ? withNginx(address, testAt) : testAt(address));
    });
  }
  if (pattern.test('python example')) {
    await withCluster({ nodeCount: 3, hasTokens: true, allowUnsafeTransactions: false }, testPythonExample);
  }
  return !results.includes(false);
}

async function testClients(pattern: RegExp, route: Route, database: Database, url: string): Promise<boolean[]> {
  const results: boolean[] = [];
  for (const [name, language] of Object.entries<Language>(LANGUAGES)) {
    for (const client of language.clients.filter((each) => pattern.test(`${name} ${each}`))) {
      const title = `${name} ${client}`;
      const [command, ...args] = language.program;
      const cwd = await install(name, language);
      const { stdout } = await promisify(execFile)(command, [...args, client, url], { cwd }).catch(
        (error: unknown) => ({ stdout: `${error} (signal: ${Object(error).signal})` }),
      );
      const rows = await database.write(sql`DELETE FROM item RETURNING step`, { timeoutMs: 60_000 });
      const isUnsafe = SERVERLESS.includes(title) || (route.hasProxy && ON_LIBSQL.test(title));
      const isRight = Object.entries(ROWS_IN_FILE).every(([step, count]) => {
        const hasTransaction = step !== 'outside' || ALWAYS_BEGINNING.test(title);
        const isRefused = hasTransaction && isUnsafe && !route.allowUnsafeTransactions;
        const failsAnyway = hasTransaction && FAILING.includes(client);
        const fails = isRefused || failsAnyway;
        const failure = failsAnyway ? 'failed' : 'failed.*allowUnsafeTransactions';
        const outcome = fails ? failure : 'ok';
        const stored = rows.filter((row) => row['step'] === step).length;
        return new RegExp(`${step} ${outcome}`).test(stdout) && stored === (fails ? 0 : count);
      });
      const summary = `${stdout.trim().replaceAll('\n', '; ')}; stored: ${rows.map(({ step }) => step)}`;
      console.log(`${isRight ? 'right' : 'WRONG'}  ${title}: ${summary}`);
      results.push(isRight);
    }
  }
  return results;
}

/** Runs nginx in front of `upstream`. It keeps its connections and adds no header, so it is the hardest to recognize. */
async function withNginx(upstream: string, use: (address: string) => Promise<void>): Promise<void> {
  const [front = ''] = await freeAddresses(1);
  const directory = mkdtempSync(join(ROOT, 'nginx-'));
  const paths = ['client_body', 'proxy', 'fastcgi', 'uwsgi', 'scgi'].map((name) => `${name}_temp_path ${name};`);
  const config = `daemon off; master_process off; pid pid; events {}
    http {
      access_log off; ${paths.join(' ')}
      upstream sql { server ${upstream}; keepalive 8; }
      server {
        listen ${front};
        location / {
          proxy_pass http://sql; proxy_http_version 1.1;
          proxy_set_header Connection ""; proxy_set_header Host $http_host;
        }
      }
    }`;
  writeFileSync(join(directory, 'nginx.conf'), config);
  const nginx = spawn('nginx', ['-p', directory, '-c', 'nginx.conf', '-e', 'stderr'], { stdio: 'inherit' });
  const exited = once(nginx, 'exit');
  try {
    await until(async () => (await fetch(`http://${front}/v2`).catch(() => null))?.ok === true, 'nginx');
    await use(front);
  } finally {
    nginx.kill('SIGKILL');
    await exited;
    rmSync(directory, { recursive: true });
  }
}

/** Resolves with the folder in which the language's clients are installed. It keeps them for the next run. */
async function install(name: string, language: Language): Promise<string> {
  const cwd = join(ROOT, name);
  cpSync(new URL(`fixtures/${language.fixture}`, import.meta.url), join(cwd, language.fixture));
  if (!existsSync(join(cwd, 'installed'))) {
    await run(['sh', '-c', `${language.install} && touch installed`], { cwd });
  }
  return cwd;
}

type Addresses = Readonly<Record<'peer' | 'sql' | 'probe', string>>;

interface ClusterOptions {
  readonly nodeCount: number;
  readonly hasTokens: boolean;
  readonly allowUnsafeTransactions: boolean;
}

async function withCluster(
  { nodeCount, hasTokens, allowUnsafeTransactions }: ClusterOptions,
  use: (database: Database, nodes: readonly Addresses[]) => Promise<void>,
): Promise<void> {
  mkdirSync(ROOT, { recursive: true });
  const directory = mkdtempSync(join(ROOT, 'state-'));
  const free = await freeAddresses(3 * nodeCount);
  const nodes = Array.from({ length: nodeCount }, (_, at): Addresses => {
    const [peer = '', sql = '', probe = ''] = free.slice(3 * at);
    return { peer, sql, probe };
  });
  const tokens = {
    authToken: 'the-token-of-the-nodes',
    credentials: { app: { role: 'write', token: TOKEN } },
  } as const;
  const open = (own: Addresses, at: number): Promise<Database> =>
    openDatabase({
      id: at + 1,
      address: own.peer,
      peers: nodes.map(({ peer }) => peer),
      directory: join(directory, `${at + 1}`),
      operationsAddress: own.probe,
      remote: { address: own.sql, statementLimitMs: Number.POSITIVE_INFINITY, allowUnsafeTransactions },
      migrations: { '001': SCHEMA },
      ...(hasTokens && tokens),
    });
  const databases = await Promise.all(nodes.map(open));
  try {
    await use(databases[0] ?? assert.fail(), nodes);
  } finally {
    await Promise.all(databases.map((database) => database.close()));
    rmSync(directory, { recursive: true });
  }
}

async function testPythonExample(database: Database, nodes: readonly Addresses[]): Promise<void> {
  const cwd = await install('python', LANGUAGES.python);
  const [front = ''] = await freeAddresses(1);
  const blocks = findCodeBlocks(readRepositoryFile('docs/guide/sqlite-remote.md'));
  const blockWith = (text: string): string => blocks.find(({ code }) => code.includes(text))?.code ?? assert.fail(text);
  const config = blockWith('listen sql')
    .replace('bind :8080', `bind ${front}`)
    .replace(/10\.0\.0\.(\d):8080/g, (_, id) => `${nodes[id - 1]?.sql} port ${nodes[id - 1]?.probe.split(':')[1]}`);
  writeFileSync(join(cwd, 'haproxy.cfg'), config);
  const script = blockWith('def transfer').replace('10.0.0.1:8080', front) + TRANSFER_LOOP;
  const env = { ...process.env, ORDERS_TOKEN: TOKEN };
  const client = spawn(join(cwd, 'bin/python'), ['-c', script], { cwd, env, stdio: ['pipe', 'pipe', 'inherit'] });
  const acknowledged: string[] = [];
  const failures: string[] = [];
  const pauses: string[] = [];
  createInterface(client.stdout).on('line', (line) =>
    (({ failed: failures, paused: pauses })[line] ?? acknowledged).push(line),
  );
  const untilMore = (lines: readonly string[]): Promise<void> => {
    const target = lines.length + 1;
    return until(() => lines.length >= target, 'the Python example');
  };
  try {
    for (let round = 0; round <= RESTARTS; round += 1) {
      const balancer = spawn('haproxy', ['-q', '-db', '-f', 'haproxy.cfg'], { cwd, stdio: 'inherit' });
      await untilMore(pauses).finally(() => balancer.kill(round % 2 === 0 ? 'SIGTERM' : 'SIGKILL'));
      await once(balancer, 'exit');
      client.stdin.write('\n');
      await untilMore(failures);
    }
  } finally {
    client.kill('SIGKILL');
  }
  const { ids, balances } = await database.read((view) => ({
    ids: view.prepare('SELECT id FROM transfer').pluck().all(),
    balances: view.prepare('SELECT cents FROM account ORDER BY id').pluck().all(),
  }));
  const lost = acknowledged.filter((id) => !ids.includes(id));
  const calls = `${acknowledged.length} acknowledged, ${failures.length} failed, ${lost.length} lost`;
  console.log(`python example, ${RESTARTS} restarts of HAProxy: ${calls}; ${ids.length} stored, balances ${balances}`);
  assert.deepEqual({ lost, balances }, { lost: [], balances: [-ids.length, ids.length] });
}
