#!/usr/bin/env node
import { guardStdout } from 'zlayer-consensus/toolkit';
/** Entry point of the `zlayer-sqlite` command. */
import { runCli } from './run-cli.ts';

guardStdout('zlayer-sqlite');
const exitCode = await runCli(
  process.argv.slice(2),
  (line) => process.stdout.write(`${line}\n`),
  (line) => process.stderr.write(`${line}\n`),
);
// The node of `serve` is still running. It reports a fatal error only if no exit code has been set.
if (exitCode !== 0) {
  process.exitCode = exitCode;
}
