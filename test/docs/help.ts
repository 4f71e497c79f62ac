/** The help texts of the command lines, for the site and the tests of the documents. */

import { execFileSync } from 'node:child_process';
import type { Command } from 'commander';
import { Context } from '../../packages/cli/src/context.ts';
import { createProgram } from '../../packages/cli/src/program.ts';
import { fakeTerminal, runCommand } from '../../packages/cli/test/fake-terminal.ts';
import { ROOT } from '../../tools/package/workspaces.ts';

/** Returns the help of the program and of its commands, by names such as `zlayer-consensus groups drain`. */
export async function readHelpTexts(): Promise<Map<string, string>> {
  const context = new Context({ terminal: fakeTerminal(), signal: new AbortController().signal, json: false });
  const texts = new Map<string, string>();
  for (const words of pathsBelow(createProgram(context), [])) {
    texts.set(['zlayer-consensus', ...words].join(' '), (await runCommand([...words, '--help'])).output);
  }
  return texts;
}

/** Like `readHelpTexts`, for `zlayer-sqlite` and `zlayer-etcd`. It starts a process for each text. */
export function readServerHelpTexts(): Map<string, string> {
  const helpOf = (folder: string, ...words: string[]): [string, string] => {
    const args = ['--conditions=zlayer-source', `packages/${folder}/src/cli/main.ts`, ...words, '--help'];
    return [[`zlayer-${folder}`, ...words].join(' '), execFileSync(process.execPath, args, { cwd: ROOT }).toString()];
  };
  const sqlite = helpOf('sqlite');
  const commands = sqlite[1].match(/(?<=^ {2})(?!help)[a-z]+/gm) ?? [];
  return new Map([sqlite, ...commands.map((name) => helpOf('sqlite', name)), helpOf('etcd')]);
}

function pathsBelow({ commands }: Command, words: string[]): string[][] {
  return [words, ...commands.flatMap((command) => pathsBelow(command, [...words, command.name()]))];
}
