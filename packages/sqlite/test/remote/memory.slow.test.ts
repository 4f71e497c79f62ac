/** A node with a small heap survives more waiting requests than that heap could hold. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { freeAddresses } from '../../../../test/support/free-addresses.ts';
import { NodeProcess } from '../../../../test/support/node-process.ts';
import { temporaryDirectory } from '../../../../test/support/temporary-directory.ts';
import { codesOf, pipeline, post } from './support.ts';

const PROGRAM = new URL('../../src/cli/main.ts', import.meta.url);
const WRITE_COUNT = 60;

test('writes of 4 MB that wait for a transaction are applied or refused, with a heap of 128 MiB', async (t) => {
  const [address = '', sqlAddress = ''] = await freeAddresses(2);
  const limits = ['--statement-limit-ms=Infinity', '--idle-limit-ms=600000', '--transaction-limit-ms=600000'];
  const flags = [`--directory=${temporaryDirectory()}`, `--address=${address}`, `--sql-address=${sqlAddress}`];
  const node = new NodeProcess(t, ['--max-old-space-size=128', PROGRAM, 'serve', ...flags, ...limits]);
  await node.whenPrinted(/serves SQL/);
  const url = `http://${sqlAddress}`;
  await pipeline(url, ['CREATE TABLE document (length)']);
  const begun = await pipeline(url, ['BEGIN IMMEDIATE']);

  const stmt = { sql: 'INSERT INTO document VALUES (length(?))', args: [{ type: 'text', value: 'x'.repeat(4e6) }] };
  const body = Buffer.from(JSON.stringify({ requests: [{ type: 'execute', stmt }, { type: 'close' }] }));
  const { promise: mostAreRefused, resolve } = Promise.withResolvers<void>();
  const outcomes: (string | undefined)[] = [];
  const write = async (): Promise<void> => {
    const reply = await post(`${url}/v3/pipeline`, body);
    outcomes.push(reply.code ?? codesOf(reply)[0]);
    if (outcomes.length === WRITE_COUNT - 10) {
      resolve();
    }
  };
  const writes = Promise.all(Array.from({ length: WRITE_COUNT }, write));
  await Promise.race([mostAreRefused, writes]);
  assert.deepEqual(new Set(outcomes), new Set(['BUSY']));
  assert.deepEqual(codesOf(await pipeline(url, ['COMMIT'], begun)), ['OK']);
  await writes;
  await write();
  assert.equal(outcomes.at(-1), 'OK');

  // Each of these items would take far more memory than its two bytes if all were decoded before the first is checked.
  const numbers = await post(`${url}/v3/pipeline`, `{"requests":[${'0,'.repeat(4e6)}0]}`);
  assert.equal(numbers.code, 'PROTOCOL');
  const { results } = await pipeline(url, ['SELECT count(*) FROM document']);
  const value = String(outcomes.filter((outcome) => outcome === 'OK').length);
  assert.deepEqual(results?.[0]?.response?.result?.rows, [[{ type: 'integer', value }]]);
});
