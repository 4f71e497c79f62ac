/** Defines the `zlayer-groups` program. */

import type { Command } from 'commander';
import type { Context } from '../context.ts';
import { defineProgram } from '../run-program.ts';
import { addBackupCommands } from './backup-commands.ts';
import { addGroupCommands } from './group-commands.ts';
import { addHostCommands } from './host-commands.ts';

const EXIT_CODES_HELP = `
Exit codes:
  0         success
  1         the command failed or was not confirmed; see stderr
  2         corruption was found
  64        invalid command line
  130, 143  interrupted by SIGINT or SIGTERM`;

export function createGroupsProgram(context: Context): Command {
  const description = 'Inspects and administers a running cluster of zlayer-groups hosts.';
  return defineProgram(context, { name: 'zlayer-groups', description, footer: EXIT_CODES_HELP }, (program) => {
    addHostCommands(program, context);
    addGroupCommands(program, context);
    addBackupCommands(program, context);
  });
}
