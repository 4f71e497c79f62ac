import assert from 'node:assert/strict';
import { execFileSync, spawnSync } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { skipUnless } from '../../../test/support/programs.ts';
import { SOURCE_FLAGS } from '../../../test/support/source-flags.ts';
import { temporaryDirectory } from '../../../test/support/temporary-directory.ts';
import { ROUND_TRIP_MS, SYNC_MS } from '../peers/delays.ts';

const PROGRAM = `
  import { once } from 'node:events';
  import fs from 'node:fs';
  import net from 'node:net';
  import { DelayMeter, IS_DELAYED, runDelayed } from '${new URL('../peers/delays.ts', import.meta.url)}';
  if (!IS_DELAYED) process.exit(runDelayed());
  const meter = new DelayMeter();
  await meter.during('write', () => fs.writeSync(fs.openSync('file', 'w'), 'x', 0));
  await meter.during('sync', () => fs.fdatasyncSync(fs.openSync('file', 'w')));
  await meter.during('durable write', () => fs.writeSync(fs.openSync('file', 'rs+'), 'x', 0));
  const server = net.createServer().listen(0, '127.0.0.1');
  await once(server, 'listening');
  await meter.during('connect', () => once(net.connect(server.address().port, '127.0.0.1'), 'connect'));
  console.log(JSON.stringify(meter.figures('').map(({ values }) => values[0])));
  process.exit();`;

const skip = skipUnless(
  spawnSync('sh', ['-c', 'type cc && type ip']).status === 0,
  'the Debian packages gcc and iproute2',
);

test('delays syncs, durable writes and loopback packets, but no other write', { skip }, () => {
  const cwd = temporaryDirectory();
  writeFileSync(join(cwd, 'program.mjs'), PROGRAM);
  const output = execFileSync(process.execPath, [...SOURCE_FLAGS, 'program.mjs'], { cwd, encoding: 'utf8' });
  const [writeMs, , syncMs, , durableMs, , , roundTripMs] = JSON.parse(output);
  assert.deepEqual(
    [writeMs, syncMs >= SYNC_MS, durableMs >= SYNC_MS, roundTripMs >= ROUND_TRIP_MS],
    [0, true, true, true],
  );
});
