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
// Leave the exit code unset on success. After `serve`, the node is still running, and a later fatal error sets the exit
// code only if none has been set.
if (exitCode !== 0) {
  process.exitCode = exitCode;
}
