#!/usr/bin/env node
/** The entry point of the `zlayer-consensus` command. */
import { createProgram } from './run-cli.ts';
import { runAsProcess } from './run-program.ts';

await runAsProcess(createProgram);
