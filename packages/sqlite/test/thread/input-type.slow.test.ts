import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { test } from 'node:test';
import { promisify } from 'node:util';
import { freeAddresses } from '../../../../test/support/free-addresses.ts';
import { temporaryDirectory } from '../../../../test/support/temporary-directory.ts';

test('the consensus thread starts from the sources under --input-type=module', async () => {
  const peers = await freeAddresses(1);
  const options = { id: 1, address: peers[0], peers, directory: temporaryDirectory() };
  const program = `import { openDatabase, sql } from '${new URL('../../src/index.ts', import.meta.url)}';
    const database = await openDatabase(${JSON.stringify(options)});
    console.log('result', (await database.read(sql\`SELECT 7 AS value\`))[0].value);
    await database.close();`;
  const flags = ['--conditions=zlayer-source', '--input-type=module', '--eval', program];
  const { stdout } = await promisify(execFile)(process.execPath, flags);
  assert.match(stdout, /result 7/);
});
