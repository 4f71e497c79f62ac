#!/usr/bin/env node
/** The entry point of the `zlayer-groups` command. */
import { runAsProcess } from '../run-program.ts';
import { createGroupsProgram } from './program.ts';

await runAsProcess(createGroupsProgram);
