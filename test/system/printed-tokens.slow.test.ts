/** No error, log line or printed object of any package has a token, even after a mistake with it. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { inspect } from 'node:util';
import { startNode } from 'zlayer-consensus';
import { ConsensusClient } from 'zlayer-consensus/client';
import { KeysClient, startCoordination } from 'zlayer-coordination';
import { GroupClient, memoryKind, startHost } from 'zlayer-groups';
import { openDatabase } from 'zlayer-sqlite';
import { sqliteKind } from 'zlayer-sqlite/groups';
import { runCommand } from '../../packages/cli/test/fake-terminal.ts';
import { runCli } from '../../packages/sqlite/src/cli/run-cli.ts';
import { freeAddresses } from '../support/free-addresses.ts';
import { REAL_TIME_CONFIG } from '../support/real-time.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

const TOKEN = 'SECRET-0123456789abcdef';
const STATE = { initialState: () => ({}), apply: () => undefined };

const STARTS: Record<string, (options: never) => Promise<AsyncDisposable>> = {
  startNode: (options) => startNode(Object.assign({ ...STATE }, options)),
  startHost: (options) => startHost(Object.assign({ kinds: { empty: memoryKind(STATE) } }, options)),
  'a host of tenants': (options) => startHost(Object.assign({ kinds: { tenant: sqliteKind({}) } }, options)),
  startCoordination,
  openDatabase,
};

const MISTAKES = [
  { config: { authToken: TOKEN } },
  { authToken: { file: TOKEN } },
  { authToken: { token: TOKEN } },
  { authToken: `Bearer ${TOKEN}` },
  { credentials: TOKEN },
  { credentials: { alice: TOKEN } },
  { credentials: { [TOKEN]: 'write' } },
  { credentials: { alice: { token: { file: TOKEN }, role: 'read' } } },
  { peers: [`http://user:${TOKEN}@127.0.0.1:1`] },
  { remote: TOKEN },
  { tls: TOKEN },
];

function assertNoToken(value: unknown): void {
  assert.doesNotMatch(inspect(value, { depth: 12, showHidden: true }), /SECRET/);
}

for (const [name, start] of Object.entries(STARTS)) {
  test(`${name} shows no token in its object, its log or its errors`, async () => {
    const log: unknown[] = [];
    const write = (...values: unknown[]): void => void log.push(values);
    const startWith = async (options: object): Promise<AsyncDisposable> => {
      const [address = ''] = await freeAddresses(1);
      const logger = { debug: write, info: write, warn: write, error: write };
      const common = { id: 1, address, peers: [address], directory: temporaryDirectory(), config: REAL_TIME_CONFIG };
      // Safe: the options are those of every start function, or wrong on purpose.
      return await start({ ...common, logger, authToken: TOKEN, ...options } as never);
    };
    const started = await startWith({ credentials: { alice: { token: `${TOKEN}2`, role: 'write' } } });
    await started[Symbol.asyncDispose]();
    assertNoToken(started);
    for (const mistake of MISTAKES) {
      await assert.rejects(startWith(mistake), (error) => {
        assertNoToken(error);
        return true;
      });
    }
    assertNoToken(log);
  });
}

for (const Client of [ConsensusClient, GroupClient, KeysClient]) {
  test(`${Client.name} shows no token in its object or its errors`, async () => {
    const endpoints = await freeAddresses(1);
    const client: { close(): Promise<void> } = Reflect.construct(Client, [{ endpoints, authToken: TOKEN }]);
    await client.close();
    assertNoToken(client);
    const url = `http://user:${TOKEN}@${endpoints[0]}`;
    for (const options of [url, { endpoints: url }, { endpoints: [url] }, { endpoints, authToken: { file: TOKEN } }]) {
      assert.throws(
        () => Reflect.construct(Client, [options]),
        (error) => {
          assertNoToken(error);
          return true;
        },
      );
    }
  });
}

test('the command lines do not repeat a token that was given in place of its file', async () => {
  const [address = ''] = await freeAddresses(1);
  for (const [flag, expected] of [
    [`--token-file=${TOKEN}`, /--token-file names no file/],
    [`--token=${TOKEN}`, /unknown option '--token'/],
  ] as const) {
    const lines: string[] = [];
    await runCli(['sql', address, 'SELECT 1', flag], (line) => lines.push(line));
    for (const errors of [(await runCommand(['status', '--url', address, flag])).errors, lines.join('\n')]) {
      assert.match(errors, expected);
      assertNoToken(errors);
    }
  }
});
