/** The help texts of `zlayer-consensus` and `zlayer-groups`, for the site and the tests of the documents. */
import { Context } from '../../packages/cli/src/context.ts';
import { createGroupsProgram } from '../../packages/cli/src/groups/program.ts';
import { createProgram } from '../../packages/cli/src/run-cli.ts';
import { fakeTerminal, runCommand } from '../../packages/cli/test/fake-terminal.ts';

/** Returns the help of both programs and of their commands, by names such as `zlayer-groups drain`. */
export async function readHelpTexts(): Promise<Map<string, string>> {
  const context = new Context({ terminal: fakeTerminal(), signal: new AbortController().signal, json: false });
  const texts = new Map<string, string>();
  for (const create of [createProgram, createGroupsProgram]) {
    const program = create(context);
    for (const words of [[], ...program.commands.map((command) => [command.name()])]) {
      const { output } = await runCommand([...words, '--help'], {}, create);
      texts.set([program.name(), ...words].join(' '), output);
    }
  }
  return texts;
}
