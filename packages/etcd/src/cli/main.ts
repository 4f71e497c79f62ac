#!/usr/bin/env node
import { guardStdout } from 'zlayer-consensus/toolkit';
/** The entry point of the `zlayer-etcd` command. */
import { runCli } from './run-cli.ts';

guardStdout('zlayer-etcd');
await runCli(process.argv.slice(2), process.env);
