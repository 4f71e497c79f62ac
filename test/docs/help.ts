/** The help texts of `zlayer-consensus`, for the site and the tests of the documents. */

import type { Command } from 'commander';
import { Context } from '../../packages/cli/src/context.ts';
import { createProgram } from '../../packages/cli/src/program.ts';
import { fakeTerminal, runCommand } from '../../packages/cli/test/fake-terminal.ts';

/** Returns the help of the program and of its commands, by names such as `zlayer-consensus groups drain`. */
export async function readHelpTexts(): Promise<Map<string, string>> {
  const context = new Context({ terminal: fakeTerminal(), signal: new AbortController().signal, json: false });
  const texts = new Map<string, string>();
  for (const words of pathsBelow(createProgram(context), [])) {
    texts.set(['zlayer-consensus', ...words].join(' '), (await runCommand([...words, '--help'])).output);
  }
  return texts;
}

function pathsBelow({ commands }: Command, words: string[]): string[][] {
  return [words, ...commands.flatMap((command) => pathsBelow(command, [...words, command.name()]))];
}
