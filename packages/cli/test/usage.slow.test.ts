import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { runCommand } from './fake-terminal.ts';
import { runProgram } from './program.ts';

/** Command lines and the errors that they cause. */
const INVALID: readonly (readonly [string, RegExp])[] = [
  ['', /^Usage: zlayer-consensus/],
  ['bogus', /unknown command 'bogus'/],
  ['inspect', /^zlayer-consensus inspect: missing required argument 'path'/],
  ['inspect a b', /too many arguments/],
  ['inspect a --unknown', /unknown option '--unknown'/],
  ['inspect a --from', /'--from <index>' argument missing/],
  ['inspect a --from x', /--from .* 'x' is invalid. It must be an integer of at least 1/],
  ['inspect a --from 0', /--from .* integer of at least 1/],
  ['inspect a --limit 1e3', /--limit .* integer of at least 0/],
  ['verify', /missing required argument/],
  ['backup', /either --to or --into is required/],
  ['backup --to b', /--url is required/],
  ['query --url a:1', /pass either the name of a query or --raw/],
  ['query a --raw 1 --url a:1', /pass either the name of a query or --raw/],
  ['backup --verify a', /use `zlayer-consensus verify FILE`/],
  ['backup --into b --to c', /'--into <folder>' cannot be used with option '--to <file>'/],
  ['backup a --to b --url c:1', /takes no data directory, .* remove the argument/],
  ['backup a --into b', /takes no data directory/],
  ['backup --into b', /--url is required/],
  ['restore a', /required option '--to /],
  ['restore a --to b', /required option '--id /],
  ['restore a --to b --id 0 --address c:1', /--id .* integer of at least 1/],
  ['restore a --to b --id 1', /required option '--address /],
  ['restore a --to b --id 1 --address=', /--address .* must not be empty/],
  ['restore a --to b --id 1 --address c:1 --cluster-name=', /--cluster-name .* must not be empty/],
  ['transfer 3 --url http://a:1', /too many arguments/],
  ['status a:1', /required option '--url /],
  ['accept-log-loss a --url b:1', /either --url or a data directory/],
  ['recover-quorum a', /required option '--id /],
  ['recover-quorum a --id 1', /cannot ask for confirmation without a terminal/],
  ['recover-quorum a --id 1 --yes --address --dry-run', /--address .* start with a dash/],
  ['groups', /^Usage: zlayer-consensus groups /],
  ['groups status', /^zlayer-consensus groups status: required option '--url /],
];

describe('an invalid command line', () => {
  for (const [words, message] of INVALID) {
    test(`is rejected: '${words}'`, async () => {
      const { code, output, errors } = await runCommand(words === '' ? [] : words.split(' '));
      assert.deepEqual([code, output], [64, '']);
      assert.match(errors, message);
      assert.match(errors, /--help/);
    });
  }

  test('is reported as JSON with --json', async () => {
    assert.equal(JSON.parse((await runCommand(['inspect', '--json'])).output).error.code, 'USAGE');
  });

  test('makes the process exit with 64', async () => {
    assert.equal((await runProgram(['inspect'])).code, 64);
    assert.equal((await runProgram([])).code, 64);
  });
});

describe('errors', () => {
  test('are printed to stderr with a remedy, and the exit code is 1', async () => {
    const { code, stdout, stderr } = await runProgram(['verify', '/nowhere/at/all']);
    assert.deepEqual([code, stdout], [1, '']);
    assert.match(stderr, /^zlayer-consensus verify: \/nowhere\/at\/all does not exist: pass the data directory/);
  });

  test('are also printed as JSON with --json', async () => {
    const { code, stdout } = await runProgram(['inspect', '/nowhere', '--json']);
    const { error } = JSON.parse(stdout);
    assert.deepEqual([code, error.code], [1, 'STORAGE']);
    assert.match(error.message, /does not exist/);
  });
});
