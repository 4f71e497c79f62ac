#!/usr/bin/env node
/** Entry point of the `zlayer-sqlite` command. */
import { runCli } from './run-cli.ts';

process.exitCode = await runCli(process.argv.slice(2), (line) => process.stdout.write(`${line}\n`));
