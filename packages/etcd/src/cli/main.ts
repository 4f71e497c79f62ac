#!/usr/bin/env node
/** The entry point of the `zlayer-etcd` command. */
import { runCli } from './run-cli.ts';

await runCli(process.argv.slice(2), process.env);
