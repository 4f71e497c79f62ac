/** The table of what each tool covers has a row for every tool, and its column for hosts is true of real ones. */

import assert from 'node:assert/strict';
import { cpSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, describe, test } from 'node:test';
import { setTimeout } from 'node:timers/promises';
import { appBuilder } from 'zlayer-consensus/app';
import * as offline from 'zlayer-consensus/offline';
import { type Host, startHost } from 'zlayer-groups';
import { readHelpTexts } from '../../../test/docs/help.ts';
import { readRepositoryFile } from '../../../test/docs/markdown.ts';
import { freeAddresses } from '../../../test/support/free-addresses.ts';
import { temporaryDirectory } from '../../../test/support/temporary-directory.ts';
import { PAGE, PROBES } from '../../consensus/src/operations/operations-service.ts';
import { prometheusText } from '../../consensus/src/operations/prometheus-text.ts';
import { ROUTES } from '../../consensus/src/operations/routes.ts';
import { saveSnapshotAsBackup } from '../../consensus/test/offline/snapshot-as-backup.ts';
import { runCli } from '../src/run-cli.ts';
import { type CommandResult, fakeTerminal, runCommand } from './fake-terminal.ts';

const SILENT = { debug: () => {}, info: () => {}, warn: () => {}, error: () => {} };
const TOKEN = 'the-long-secret-of-the-cluster';

const matches = (text: string, pattern: RegExp): string[] => [...text.matchAll(pattern)].map((found) => found[1] ?? '');

/**
 * The rows are commands, offline functions, HTTP routes and alerts.
 * - `yes`: the tool covers this kind of data. `n/a`: it does not apply.
 * - `refuses`: it fails, and names this replacement.
 * - `catalogue`: it covers only the catalogue of the hosts, and says so.
 * - `log`: it covers only the Raft log, and names the tool for the database.
 */
const TABLE = readFileSync(new URL('tool-table.txt', import.meta.url), 'utf8');
const ROWS = matches(TABLE, /^\| (`.*) \|$/gm).flatMap((line) => {
  const [names = '', ...cells] = line.split(' | ');
  return matches(names, /`(.*?)`/g).map((name) => ({ name, cells, onHosts: cells.at(-1) ?? '' }));
});

const { command, effect, define } = appBuilder(() => ({}));
const pay = effect({ run: (_input: null) => Promise.reject(new Error('the bank is down')), maxAttempts: 1 });
const withdraw = command({ run: (_state, _input: null, { emit }) => void emit(pay, null) });
const kinds = { wallet: define({ commands: { withdraw }, effects: { pay } }) };

/** The arguments of each command, and its output. `URL` connects to host 1, and `@` is the test's directory. */
const COMMANDS: Readonly<Record<string, readonly [args: string, output?: RegExp]>> = {
  inspect: ['@/1'],
  'inspect --state': ['@/1'],
  verify: ['@/1'],
  backup: ['--to @/refused URL'],
  query: ['balance URL'],
  call: ['withdraw URL'],
  restore: ['@/groups --to @/refused --id 1 --address a:1'],
  compare: ['@/1 @/2'],
  'recover-quorum': ['@/1 --id 1 --dry-run'],
  status: ['URL'],
  'status --check': ['URL'],
  members: ['URL'],
  add: ['--id 9 --address 127.0.0.1:1 --timeout-ms 100 URL'],
  remove: ['--id 9 URL'],
  snapshot: ['URL'],
  'accept-clock-jump': ['URL'],
  'accept-log-loss': ['URL', /lost/],
  'can-stop': ['--id 2 URL', /note: groups with fewer than three replicas.*wallet/],
  'timers list': ['wallet a URL', /no timers/],
  'timers cancel': ['none wallet a URL', /no timer with the key "none"/],
  'effects list': ['wallet a URL', /no effects/],
  'effects discard': ['none wallet a URL', /no pending effect with the key "none"/],
  'effects resume': ['wallet a URL', /were not held/],
  'dead-letters list': ['wallet a URL', /the bank is down/],
  'dead-letters retry': ['none wallet a URL', /no dead letter with the key "none"/],
  'dead-letters discard': ['none URL', /pass the kind and the key/],
  'replace-state': ['--from 1 URL'],
  transfer: ['URL'],
  drain: ['--timeout-ms 60000 URL', /can be stopped\nnote: groups with fewer than three replicas.*wallet/],
};

const directory = temporaryDirectory();
let peers: readonly string[] = [];
let hosts: Host<typeof kinds>[] = [];

const first = (): Host<typeof kinds> => hosts[0] ?? assert.fail();
const cellOf = (tool: string): string => ROWS.find(({ name }) => name === tool)?.onHosts ?? assert.fail(tool);
const replacementOf = (tool: string): string | undefined => /^refuses: `(.*)`/.exec(cellOf(tool))?.[1];

function run(line: string): Promise<CommandResult> {
  const words = line.replace('URL', `--url ${peers[0]} --token-file @/token`).split(' ');
  return runCommand(words.map((word) => word.replace('@', directory)));
}

async function request(path: string, method = 'GET'): Promise<string> {
  return await (
    await fetch(`http://${peers[0]}/raft${path}`, { method, headers: { authorization: `Bearer ${TOKEN}` } })
  ).text();
}

async function commandNames(): Promise<string[]> {
  const all = [...(await readHelpTexts()).keys()];
  const leaves = all.filter((name) => !all.some((other) => other.startsWith(`${name} `)));
  return leaves.map((name) => name.replace('zlayer-consensus ', ''));
}

describe('the table of tools', () => {
  before(async () => {
    peers = await freeAddresses(3);
    writeFileSync(join(directory, 'token'), TOKEN);
    // Only hosts 1 and 2 have the kind, so every wallet is on both.
    const start = (address: string, index: number): Promise<Host<typeof kinds>> => {
      const own = { id: index + 1, address, directory: join(directory, String(index + 1)) };
      const given = index < 2 ? kinds : ({ other: kinds.wallet } as never);
      return startHost({ ...own, peers, authToken: TOKEN, logger: SILENT, replicationFactor: 2, kinds: given });
    };
    hosts = await Promise.all(peers.map(start));
    await Promise.all(
      ['a', 'b'].map((key) => first().group('wallet', key).commands.withdraw(null, { timeoutMs: 60_000 })),
    );
    while (first().parts.log.stuckWork.size < 2 || !hosts.every(({ node }) => node.health().ready)) {
      await setTimeout(50);
    }
    assert.equal((await run('groups backup @/groups URL')).code, 0);
  });

  after(() => Promise.all(hosts.map((host) => host.shutdown())));

  test('has one complete row for every command, offline function, route and alert', async () => {
    const { groups, actions = new Map() } = first().parts.node.raft.runtime.extensions.current;
    const { endpoints = new Map() } = groups;
    const sqlite = readdirSync(new URL('../../sqlite/src/cli', import.meta.url))
      .filter((file) => file.endsWith('.ts'))
      .flatMap((file) => matches(readRepositoryFile(`packages/sqlite/src/cli/${file}`), /\.command\('([\w-]+)/g));
    const tools = [
      ...(await commandNames()),
      ...sqlite.map((name) => `zlayer-sqlite ${name}`),
      ...Object.keys(offline),
      ...[...ROUTES.keys(), ...PROBES, PAGE],
      ...[...endpoints.keys()].map((name) => `/${name}`),
      ...[...actions.keys()].map((name) => `/actions/${name}`),
      ...matches(readRepositoryFile('examples/monitoring/alerts.yml'), /- alert: (\w+)/g),
    ];
    assert.deepEqual(ROWS.flatMap(({ name }) => (name.includes(' --') ? [] : name)).sort(), tools.sort());
    for (const { name, cells } of ROWS) {
      assert.equal(cells.filter((cell) => /^(yes|n\/a|catalogue|(refuses|log): `.+`)$/.test(cell)).length, 6, name);
    }
  });

  test('the offline functions refuse a host, and a backup that 0.3.0 has made of one', async () => {
    const { node } = first().parts;
    const [own, file, target] = [join(directory, '1'), join(directory, 'old'), join(directory, 'refused')];
    await node.raft.trigger().snapshot();
    await saveSnapshotAsBackup(own, file);
    const calls = {
      backUpNode: () => offline.backUpNode(node, { file: target }),
      inspectBackup: () => offline.inspectBackup({ file }),
      inspectState: () => offline.inspectState({ path: own }),
      restoreBackup: () => offline.restoreBackup({ file, directory: target, nodeId: 1, address: 'a:1' }),
      startBackups: async () => offline.startBackups(node, { folder: target }),
      verifyStorage: () => offline.verifyStorage({ directory: own }),
    };
    assert.deepEqual(Object.keys(calls), Object.keys(offline).filter(replacementOf));
    for (const [name, call] of Object.entries(calls)) {
      const code = ['backUpNode', 'startBackups'].includes(name) ? 'SNAPSHOT' : 'STORAGE';
      await assert.rejects(call, { code, message: new RegExp(replacementOf(name) ?? '') }, name);
    }
  });

  test('the reports of the other offline functions say that they cover the catalogue', async () => {
    const own = join(directory, '1');
    assert.ok((await offline.inspectStorage({ directory: own })).isCatalogue);
    assert.ok((await offline.compareStorages({ directories: [own] })).storages[0]?.isCatalogue);
    assert.ok((await offline.recoverQuorum({ directory: own, nodeId: 1, dryRun: true })).isCatalogue);
  });

  test('a host exports the metrics of every alert that applies to it', async () => {
    const texts = hosts.map(({ parts }) => prometheusText(parts.node.raft));
    const alerts = readRepositoryFile('examples/monitoring/alerts.yml').split('- alert: ').slice(1);
    const applicable = alerts.filter((alert) => cellOf(alert.slice(0, alert.indexOf('\n'))) !== 'n/a');
    const names = matches(applicable.join(), /(zlayer_consensus_\w+)/g);
    assert.deepEqual(
      names.filter((name) => !texts.join().includes(name)),
      // These hosts do not use TLS.
      ['zlayer_consensus_certificate_remaining_days'],
    );
  });

  test('verify checks a backup of groups, and notices a damaged or missing file', async () => {
    assert.match((await run('verify @/groups')).output, /2 groups, intact/);
    const flip = (path: string): void =>
      writeFileSync(
        path,
        readFileSync(path).map((byte, at) => (at === 5 ? ~byte : byte)),
      );
    for (const file of ['1.snapshot', 'manifest.jsonl']) {
      for (const damage of [flip, rmSync]) {
        cpSync(join(directory, 'groups'), join(directory, 'damaged'), { recursive: true });
        damage(join(directory, 'damaged', file));
        const { code, output, errors } = await run('verify @/damaged');
        assert.deepEqual([code, (output + errors).includes(file)], [2, true]);
      }
    }
  });

  test('the routes and the metrics of the alerts cover the groups, or say that they do not', async () => {
    assert.equal(JSON.parse(await request('/status')).isCatalogue, true);
    assert.equal(JSON.parse(await request('/actions/buildSnapshot', 'POST')).isCatalogue, true);
    assert.match((await run('backup --to @/refused URL')).errors, /none of its groups: use .*groups backup/);
    for (const path of PROBES) {
      assert.equal((await fetch(`http://${peers[0]}${path}`)).status, 200, path);
    }
    assert.equal(JSON.parse(await request('/groups')).stuckCount, 2);
    assert.match(await request('/metrics'), /^zlayer_consensus_effects_dead\S* 2$/m);
    assert.match((await run('groups status URL')).output, /wallet\/a +1 dead letter/);
  });

  for (const [name, [args, expected]] of Object.entries(COMMANDS)) {
    test(`${name} on a host: ${cellOf(name)}`, async () => {
      const { code, output, errors } = await run(`${name} ${args}`);
      const replacement = replacementOf(name);
      assert.equal(errors.includes('covers only the catalogue'), cellOf(name) === 'catalogue', errors);
      if (replacement !== undefined) {
        assert.deepEqual([code, errors.includes(replacement)], [1, true], errors);
      } else if (cellOf(name) === 'yes') {
        assert.match(output + errors, expected ?? assert.fail('the output must be checked'));
      }
    });
  }

  test('runs the remaining commands of a node, which need the host to stop', async () => {
    const names = (await commandNames()).filter((name) => !name.startsWith('groups ') && cellOf(name) !== 'n/a');
    assert.deepEqual(
      names.filter((name) => !(name in COMMANDS)),
      ['set-address', 'watch'],
    );
    const terminal = fakeTerminal();
    const args = ['watch', '--url', peers[0] ?? '', '--token-file', join(directory, 'token')];
    const watching = runCli(args, { terminal, signal: new AbortController().signal });
    while (terminal.output() + terminal.errors() === '') {
      await setTimeout(50);
    }
    await Promise.all([first().shutdown(), watching]);
    assert.match(terminal.errors(), /covers only the catalogue/);
    assert.equal((await run('set-address @/1 --member 2 --address a:1')).code, 0);
  });
});
