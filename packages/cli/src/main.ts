#!/usr/bin/env node
import { guardStdout, variableWarnings } from 'zlayer-consensus/toolkit';
/** The entry point of the `zlayer-consensus` command. */
import { InterruptedError, runCli } from './run-cli.ts';

guardStdout('zlayer-consensus');
// Exit when the output fails. A streaming command, such as `watch`, would otherwise continue without a reader.
process.stdout.on('error', () => process.exit());
// A progress bar that has lost its terminal or pipe must not end a command before it has cleaned up.
process.stderr.on('error', () => undefined);
for (const warning of variableWarnings(process.env)) {
  process.stderr.write(`zlayer-consensus: ${warning}\n`);
}
const controller = new AbortController();
// The first signal aborts the command, which then cleans up. A second one terminates the process immediately.
for (const name of ['SIGHUP', 'SIGINT', 'SIGTERM'] as const) {
  process.once(name, () => controller.abort(new InterruptedError(name)));
}
process.exitCode = await runCli(process.argv.slice(2), { terminal: process, signal: controller.signal });
