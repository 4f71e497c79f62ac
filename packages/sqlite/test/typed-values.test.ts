import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { type TestContext, test } from 'node:test';
import { S3Client } from '@aws-sdk/client-s3';
import { Command } from 'commander';
import { pathProblem } from 'zlayer-consensus/toolkit';
import { s3Store } from '../src/backup/s3.ts';
import { parseTime } from '../src/cli/arguments.ts';
import { runCli } from '../src/cli/run-cli.ts';
import { addServeCommand } from '../src/cli/serve.ts';
import { openAlone } from './support/databases.ts';
import { directoryWith } from './support/directory-with.ts';
import { SAVED } from './support/saved-text.ts';

const PATHS = ['DIRECTORY', 'CLUSTER_STATE_FILE', 'FROM', 'MIGRATIONS', 'TLS_CA_FILE', 'TLS_CERT_FILE', 'TLS_KEY_FILE'];
const TOKENS = ['PEER', 'MONITOR', 'READ', 'WRITE', 'ADMIN', 'MIGRATION'].map((name) => `${name}_TOKEN`);
const SWITCHES = ['DOUBLE_QUOTED_STRINGS', 'ALLOW_UNSAFE_TRANSACTIONS'];
const LIMITS = ['STATEMENT', 'IDLE', 'TRANSACTION'].map((name) => `${name}_LIMIT_MS`);
const MISTYPED_PATHS = [
  's3:/backups/shop',
  's3:bucket',
  'file:backups',
  '~/backups',
  '"backups"',
  'backups\r',
  ' a',
  '$DISK/a',
  'a # b',
];

/** The other variables, each with a text and its value. */
const VALUES: readonly (readonly [name: string, text: string, value: unknown])[] = [
  ['ID', 'db-2', 3],
  ['PEERS', 'a:1, b:2', ['a:1', 'b:2']],
  ['EXTENSIONS', 'a.so ,b.so', ['a.so', 'b.so']],
  ['VOTERS', '3', 3],
  ['CLUSTER_STATE', 'Existing', 'existing'],
  ['MIGRATIONS_BASELINE', '001_a', '001_a'],
  ['BACKUP', 'S3://bucket/Shop', 's3://bucket/Shop'],
  ['BACKUP_ENDPOINT', 'http://127.0.0.1:1', 'http://127.0.0.1:1'],
  ['BACKUP_RETENTION_MS', '1000', 1000],
  ['SHUTDOWN_DELAY_MS', '0', 0],
  ...['ADDRESS', 'SQL_ADDRESS', 'OPERATIONS_ADDRESS'].map((name) => [name, '[::1]:80', '[::1]:80'] as const),
  ...LIMITS.map((name) => [name, 'infinity', Number.POSITIVE_INFINITY] as const),
  ...SWITCHES.flatMap((name) => [
    ...['false', 'False', '0', 'no', 'OFF'].map((text) => [name, text, false] as const),
    ...['true', 'TRUE', '1', 'yes', 'on'].map((text) => [name, text, true] as const),
  ]),
];

function setVariables(t: TestContext, variables: Readonly<Record<string, string>>): void {
  t.mock.reset();
  t.mock.property(process, 'env', variables);
}

function serveCommand(): Command {
  const program = new Command().exitOverride().configureOutput({ writeErr: () => undefined });
  addServeCommand(program, assert.fail, assert.fail);
  return (program.commands[0] ?? assert.fail()).action(() => undefined);
}

/** Returns what `serve` makes of a variable, without starting a node. */
function parse(t: TestContext, name: string, text: string): unknown {
  setVariables(t, { [`ZLAYER_SQLITE_${name}`]: text });
  const key = name.toLowerCase().replace(/_(.)/g, (_, letter) => letter.toUpperCase());
  return serveCommand().parse([], { from: 'user' }).opts()[key];
}

async function run(...args: string[]): Promise<string> {
  const lines: string[] = [];
  const code = await runCli(args, (line) => lines.push(line));
  return `${lines.join('\n')}\nexit ${code}`;
}

test('each variable of serve gives its value however it was saved, or is refused by name', (t) => {
  const paths = [...PATHS, ...TOKENS.map((name) => `${name}_FILE`)];
  const names = new Set([...paths, ...VALUES.map(([name]) => name)]);
  assert.deepEqual(names, new Set(serveCommand().options.map(({ envVar }) => envVar?.replace('ZLAYER_SQLITE_', ''))));
  for (const [name, text, value] of VALUES) {
    for (const [how, save] of Object.entries(SAVED)) {
      assert.deepEqual(parse(t, name, save(text)), value, `${name} ${how}`);
    }
  }
  for (const name of [...paths, 'BACKUP']) {
    assert.equal(parse(t, name, './s3:my Shop'), './s3:my Shop');
    for (const text of MISTYPED_PATHS) {
      assert.throws(() => parse(t, name, text), new RegExp(`ZLAYER_SQLITE_${name}' is invalid. The path `));
    }
  }
  for (const [name, text, cause] of [
    ['DOUBLE_QUOTED_STRINGS', 'nein', 'true or false'],
    ['PEERS', 'a:1,,b:2', 'empty item'],
    ['ADDRESS', '"a:1"', 'quotes'],
    ['BACKUP_ENDPOINT', 'store:9000', 'http://'],
  ] as const) {
    assert.throws(() => parse(t, name, text), new RegExp(`${name}' is invalid.*${cause}`));
  }
  for (const name of names) {
    if (/^(ID|DIRECTORY|ADDRESS|PEERS|CLUSTER_STATE.*|TLS_.*|.*_TOKEN_FILE)$/.test(name)) {
      assert.throws(() => parse(t, name, ''), new RegExp(`${name}' is invalid`));
    } else {
      assert.equal(parse(t, name, ''), name === 'SQL_ADDRESS' ? '127.0.0.1:8080' : undefined, name);
    }
  }
});

test('a switch without a value is on, whatever its variable says', (t) => {
  setVariables(t, { ZLAYER_SQLITE_DOUBLE_QUOTED_STRINGS: 'false' });
  const flags = serveCommand().parse(['--double-quoted-strings', '--id', '2'], { from: 'user' }).opts();
  assert.deepEqual([flags['doubleQuotedStrings'], flags['id']], [true, 2]);
});

test('serve reports unknown variables, but not those of a Kubernetes service, and refuses an empty token', async (t) => {
  const unknown = ['ZLAYER_SQLITE_BACKUP_URL', 'zlayer_sqlite_ids'];
  for (const token of TOKENS) {
    setVariables(t, {
      ...Object.fromEntries(unknown.map((name) => [name, 'a'])),
      ZLAYER_SQLITE_SERVICE_HOST: '10.0.0.1',
      ZLAYER_SQLITE_PORT: 'tcp://10.0.0.1:8080',
      ZLAYER_SQLITE_FROM: '',
      [`ZLAYER_SQLITE_${token}`]: '\r',
    });
    const output = await run('serve');
    assert.deepEqual(output.match(/\w+(?= is unknown)/g), unknown);
    assert.match(output, new RegExp(`ZLAYER_SQLITE_${token} is empty.*exit 1`, 's'));
  }
});

test('serve refuses a variable that was not expanded', async (t) => {
  setVariables(t, { ZLAYER_SQLITE_BACKUP: 's3://bucket/$STAGE/ledger' });
  assert.match(await run('serve', '--sql-address', '0.0.0.0:1'), /ZLAYER_SQLITE_BACKUP' is invalid.*not expanded/);
});

test('serve refuses a file of --env-file that has lost a setting', async (t) => {
  const directory = directoryWith({ '.env': '\ufeffexport ZLAYER_SQLITE_DIRECTORY=ledger\n' });
  t.mock.property(process, 'execArgv', [`--env-file=${directory}/.env`]);
  assert.match(await run('serve', '--sql-address', '0.0.0.0:1'), /\.env, because it has a byte order mark/);
});

test('an S3 store writes nothing under a prefix with a variable', async () => {
  const store = s3Store(new S3Client({ region: 'none', endpoint: 'http://127.0.0.1:1' }), {
    bucket: 'a',
    prefix: 'b/$STAGE',
  });
  await assert.rejects(store.put('key', new Uint8Array()), /the prefix .* not expanded/);
});

test('tls: undefined is refused if the port for SQL is not on loopback', async (t) => {
  const options = { tls: undefined, authToken: 'the-cluster-secret', remote: { address: 'db.invalid:8080' } };
  await assert.rejects(openAlone(t, options), {
    code: 'CONFIG',
    message: /db.invalid:8080 would be served in clear text/,
  });
});

test('the chart and the guide use only known variables', async (t) => {
  const texts = ['deploy/chart/templates/_products.tpl', 'deploy/Dockerfile', 'docs/guide/sqlite-remote.md'].map(
    (path) => readFileSync(new URL(`../../../${path}`, import.meta.url), 'utf8'),
  );
  const names = texts.join().match(/ZLAYER_SQLITE_\w+/g) ?? assert.fail();
  for (const name of new Set(names)) {
    setVariables(t, { [name]: '' });
    assert.doesNotMatch(await run('serve', '--sql-address', '0.0.0.0:1'), /is unknown|exit 0/, name);
  }
});

test('the other commands and openDatabase refuse a mistyped path, unless it exists', async (t) => {
  const before = process.cwd();
  process.chdir(directoryWith({ 's3:exists/a': '' }));
  t.after(() => process.chdir(before));
  assert.equal(pathProblem('s3:exists'), null);
  for (const path of [...MISTYPED_PATHS, '']) {
    for (const args of [
      ['history'],
      ['recover', '--to', 'a'],
      ...['recover', 'backup', 'restore'].map((name) => [name, 'a', '--to']),
    ]) {
      assert.match(await run(...args, path), /is invalid.* The path .*exit 64/s);
    }
    await assert.rejects(openAlone(t, { directory: path }), /directory/);
    await assert.rejects(openAlone(t, { backup: { store: path } }), /store/);
  }
  await assert.rejects(openAlone(t, { from: '~/shop.db' }), /from "~\/shop.db" begins with ~/);
  await assert.rejects(openAlone(t, { from: '' }), /from/);
  assert.match(await run('sql', ' ', 'SELECT 1'), /the list of URLs is empty/);
  assert.match(await run('sql', '127.0.0.1:1,', 'SELECT 1'), /the list of URLs has an empty item/);
});

test('a store that the shell has read from a file in UTF-16 does not become a local directory', async () => {
  assert.match(await run('history', '\ufffd\ufffds3://backups/shop'), /is invalid.* UTF-16.*exit 64/s);
});

test('a time is accepted as programs print it, but only with its zone', () => {
  for (const [text, expected] of [
    ['2026-03-01T09:30:00.123999+00:00', '09:30:00.123'],
    ['2026-03-01T09:30:00.123456789Z', '09:30:00.123'],
    ['2026-03-01 09:30:00.1Z', '09:30:00.100'],
    ['2026-03-01T09:30:00,5+0100', '08:30:00.500'],
    ['2026-03-01 09:30:00 -0130', '11:00:00.000'],
    ['2026-03-01 09:30:07+01', '08:30:07.000'],
    ['2026-03-01 09:30:00 UTC', '09:30:00.000'],
    [' 2026-03-01t09:30z\r', '09:30:00.000'],
  ] as const) {
    assert.equal(parseTime(text).toISOString(), `2026-03-01T${expected}Z`);
  }
  for (const text of ['', '2026-03-01', '2026-03-01 09:30:00', '2026-02-30T09:30Z', '2026-03-01 09:30 CST']) {
    assert.throws(() => parseTime(text), /with its zone/);
  }
});
