import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import type { Command } from 'commander';
import { createCommand, decimal, integer, repeatable, UsageError } from '../../shared/command.ts';

function parse(...argv: string[]): Command {
  return createCommand('example', 'An example.')
    .argument('[commit]')
    .option('--seeds <n>', 'seeds', integer({ min: 1 }), 100)
    .option('--share <x>', 'share', decimal({ min: 0, max: 1 }))
    .addOption(repeatable('--only <name>', 'names', String, ['first']))
    .addOption(repeatable('--level <n>', 'levels', integer({ min: 1, max: 9 })))
    .parse(argv, { from: 'user' });
}

describe('the command line of a tool', () => {
  test('uses the defaults for missing options', () => {
    assert.deepEqual(parse().opts(), { seeds: 100, only: ['first'], level: [] });
  });

  test('collects the values of a repeatable option, and uses the last value of any other', () => {
    const argv = '--seeds 5 --seeds 7 --share 0.5 --only a --only b --level 2 --level 3'.split(' ');
    assert.deepEqual(parse(...argv).opts(), { seeds: 7, share: 0.5, only: ['a', 'b'], level: [2, 3] });
  });

  test('accepts a positional argument after a repeatable option', () => {
    assert.deepEqual(parse('--only', 'a', 'HEAD').args, ['HEAD']);
  });

  test('throws a UsageError that names the option and its valid values', () => {
    for (const [argv, message] of [
      ['--sedes 5', /^unknown option '--sedes'/],
      ['--seeds', /--seeds.* missing/],
      ['--share=', /--share.* '' is invalid/],
      ['--seeds 1.5', /--seeds.* '1\.5' is invalid\. Expected an integer of at least 1\.$/],
      ['--share 2', /--share.* '2' is invalid\. Expected a number from 0 to 1\.$/],
      ['--level 2 --level 10', /--level.* '10' is invalid\. Expected an integer from 1 to 9\.$/],
      ['one two', /too many arguments/],
    ] as const) {
      assert.throws(
        () => parse(...argv.split(' ')),
        (error) => error instanceof UsageError && message.test(error.message),
        argv,
      );
    }
  });
});
