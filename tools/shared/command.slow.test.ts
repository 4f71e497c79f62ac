import assert from 'node:assert/strict';
import { test } from 'node:test';
import { NodeProcess } from '../../test/support/node-process.ts';

/** Far more than a pipe holds. */
const OUTPUT_BYTES = 8_000_000;

for (const [ending, exitCode] of [
  ['return 3', 3],
  ["throw new UsageError('invalid')", 1],
] as const) {
  for (const stream of ['stdout', 'stderr'] as const) {
    test(`a tool writes all of ${stream} before it exits with ${exitCode}`, async (t) => {
      const program = `
        import { runCommand, UsageError } from '${new URL('command.ts', import.meta.url)}';
        await runCommand(async () => {
          setInterval(() => {}, 1000);
          process.${stream}.write('#'.repeat(${OUTPUT_BYTES}));
          ${ending};
        });`;
      const tool = new NodeProcess(t, ['--input-type=module', '--eval', program]);
      assert.deepEqual(await tool.exit, [exitCode, null]);
      assert.equal(tool[stream].lastIndexOf('#') + 1, OUTPUT_BYTES);
    });
  }
}
