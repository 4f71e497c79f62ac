#!/usr/bin/env node
/** The entry point of the `zlayer-consensus` command. */
import { InterruptedError, runCli } from './run-cli.ts';

// EPIPE: the reader of stdout, such as `head`, has exited.
process.stdout.on('error', () => process.exit(0));
const controller = new AbortController();
// The first signal aborts the command, which then cleans up. A second one terminates the process immediately.
for (const name of ['SIGINT', 'SIGTERM'] as const) {
  process.once(name, () => controller.abort(new InterruptedError(name)));
}
process.exitCode = await runCli(process.argv.slice(2), { terminal: process, signal: controller.signal });
