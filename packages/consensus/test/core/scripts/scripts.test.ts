/** Runs every script in this folder. `UPDATE_SCRIPTS=1` records the output instead of comparing it. */
import assert from 'node:assert/strict';
import { readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { test } from 'node:test';
import { formatScript, parseScript } from './script-file.ts';
import { ScriptRunner } from './script-runner.ts';

const isRecording = process.env['UPDATE_SCRIPTS'] === '1';
const files = readdirSync(import.meta.dirname).filter((name) => name.endsWith('.txt'));

/** Returns the script with its current output. */
function rerun(text: string): string {
  const runner = new ScriptRunner();
  const blocks = parseScript(text).map((block) => ({
    ...block,
    output: block.commands.flatMap((command) => runner.run(command)),
  }));
  return formatScript(blocks);
}

for (const file of files) {
  test(`${file} produces its recorded output`, () => {
    const url = new URL(file, import.meta.url);
    const recorded = readFileSync(url, 'utf8');
    const now = rerun(recorded);
    if (isRecording) {
      writeFileSync(url, now);
    } else {
      assert.equal(now, recorded);
    }
    assert.ok(now.includes('----\n'), 'the script has no commands');
  });
}

test('detects a script whose recorded output is wrong', () => {
  const script = 'cluster 1 2 3\nelect 1\n----\n1 is leader, term 1\n';
  assert.equal(rerun(script), 'cluster 1 2 3\nelect 1\n----\n1 is pre-candidate, term 0\n');
});

test('throws for an unknown command', () => {
  assert.throws(() => new ScriptRunner().run('explode 1'), /unknown command: explode 1/);
});
