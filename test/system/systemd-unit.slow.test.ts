/** Checks deploy/seats.service as systemd loads it. */

import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { mkdirSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { readRepositoryFile } from '../docs/markdown.ts';
import { skipUnless } from '../support/programs.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

const skip = skipUnless(spawnSync('systemd-analyze', ['--version']).status === 0, 'the Debian package systemd');
const UNIT = readRepositoryFile('deploy/seats.service');

/** Runs `systemd-analyze verify` on the enabled unit. At the level `debug`, it prints the units that it has loaded. */
function verify(unit: string, level: 'info' | 'debug'): string {
  const folder = temporaryDirectory();
  // The program must exist.
  writeFileSync(join(folder, 'seats.service'), UNIT.replace('/usr/bin/node', '/bin/true'));
  mkdirSync(join(folder, 'multi-user.target.wants'));
  symlinkSync('../seats.service', join(folder, 'multi-user.target.wants/seats.service'));
  const env = { ...process.env, SYSTEMD_UNIT_PATH: `${folder}:`, SYSTEMD_LOG_LEVEL: level };
  const options = { env, encoding: 'utf8', maxBuffer: 2 ** 26 } as const;
  const { status, stdout, stderr } = spawnSync('systemd-analyze', ['verify', '--man=no', unit], options);
  assert.equal(status, 0, stderr);
  return level === 'debug' ? stdout : stdout + stderr;
}

test('systemd finds no fault in the unit', { skip }, () => {
  assert.doesNotMatch(verify('seats.service', 'info'), /seats/);
});

test('the boot waits only until the program has been executed', { skip }, () => {
  assert.match(verify('multi-user.target', 'debug'), /^\s+After: seats\.service/m);
  const loaded = verify('seats.service', 'debug');
  assert.match(loaded, /^\s+Type: exec$/m);
  assert.deepEqual(loaded.match(/-> Exec\w+/g), ['-> ExecStart']);
});

test('the unit restarts without a limit, and gives the node the token files themselves', { skip }, () => {
  const loaded = verify('seats.service', 'debug');
  for (const line of ['Restart: on-failure', 'RestartSec: 3s', 'SupplementaryGroups: seats-tokens']) {
    assert.ok(loaded.includes(line), line);
  }
  assert.match(loaded, /Environment: TOKENS=\/etc\/seats\/tokens$/m);
  // systemd prints neither of these settings. The first counts only in this section.
  assert.match(UNIT, /^\[Unit\][^[]*^StartLimitIntervalSec=0$/m);
  assert.doesNotMatch(UNIT, /^LoadCredential/m);
});
