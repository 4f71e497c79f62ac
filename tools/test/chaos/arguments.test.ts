import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { type ChaosArguments, chaosCommand, parseArguments } from '../../chaos/cli/arguments.ts';
import { EXIT_CODES } from '../../chaos/cli/exit-codes.ts';
import { DEFAULT_FAULTS } from '../../chaos/nemesis/fault.ts';
import { commandOf, worstOf } from '../../chaos/run/summary.ts';
import { UsageError } from '../../shared/command.ts';

const NEW_SEED = 99;

function parsed(...argv: string[]): ChaosArguments {
  const command = parseArguments(argv, NEW_SEED);
  assert.ok('args' in command);
  return command.args;
}

function usageErrorOf(...argv: string[]): string {
  try {
    parseArguments(argv, NEW_SEED);
  } catch (error) {
    assert.ok(error instanceof UsageError);
    return error.message;
  }
  return assert.fail(`${argv.join(' ')} was accepted`);
}

describe('the command line of a chaos run', () => {
  test('defaults to all nemeses for one minute on five nodes, with a random seed', () => {
    const { seconds, nemeses, isNamed, seed, nodes } = parsed();
    assert.deepEqual({ seconds, isNamed, seed, nodes }, { seconds: 60, isNamed: false, seed: NEW_SEED, nodes: 5 });
    assert.deepEqual(nemeses, DEFAULT_FAULTS);
  });

  test('parses every option', () => {
    const argv =
      '--seconds 5 --nemesis kill,pause --seed 4 --nodes 3 --clients 2 --rate 50 --state disk --workload locks --network loopback';
    const args = parsed(...argv.split(' '), '--heal-seconds', '9', '--report', 'out', '--json', '--keep-data');
    assert.deepEqual(args, {
      seconds: 5,
      nemeses: ['kill', 'pause'],
      isNamed: true,
      seed: 4,
      nodes: 3,
      clients: 2,
      ratePerSecond: 50,
      state: 'disk',
      workload: 'locks',
      network: 'loopback',
      healSeconds: 9,
      reportDirectory: 'out',
      isJson: true,
      isKeepingData: true,
    });
    assert.deepEqual(parseArguments(['--clean'], 1), { type: 'clean' });
    assert.equal(parseArguments(['--plan'], 1).type, 'plan');
  });

  test('explains an invalid value and lists the valid ones', () => {
    assert.match(usageErrorOf('--secnds', '5'), /--secnds/);
    assert.match(usageErrorOf('--seconds', '0'), /--seconds.* '0' is invalid. Expected an integer from 1 to 86400/);
    assert.match(usageErrorOf('--seconds', '1.5'), /'1\.5' is invalid/);
    assert.match(usageErrorOf('--nodes', '10'), /from 1 to 9/);
    assert.match(
      usageErrorOf('--nemesis', 'kill,meteor'),
      /unknown nemesis 'meteor'; choose from kill, pause, partition/,
    );
    assert.match(usageErrorOf('--state', 'tape'), /memory, disk/);
    assert.match(usageErrorOf('--network', 'pigeons'), /auto, namespaces, loopback/);
    assert.match(usageErrorOf('extra'), /too many arguments/);
  });

  test('rejects a named nemesis that needs more nodes, and omits it from `all`', () => {
    assert.match(
      usageErrorOf('--nodes', '2', '--nemesis', 'membership'),
      /--nemesis membership needs --nodes 3 or more/,
    );
    assert.match(usageErrorOf('--nodes', '1', '--nemesis', 'partition'), /needs --nodes 2 or more/);
    const { nemeses } = parsed('--nodes', '1');
    assert.deepEqual(nemeses, ['kill', 'pause', 'disk-full', 'clock', 'restart', 'hostile']);
  });

  test('selects no nemeses for `none`', () => {
    const { nemeses, isNamed } = parsed('--nemesis', 'none');
    assert.deepEqual({ nemeses, isNamed }, { nemeses: [], isNamed: true });
  });

  test('lists every option, nemesis and exit code in the help', () => {
    let help = '';
    chaosCommand()
      .configureOutput({ writeOut: (text) => (help += text) })
      .outputHelp();
    for (const name of ['seconds', 'nemesis', 'seed', 'nodes', 'clients', 'rate', 'state', 'network', 'report']) {
      assert.ok(help.includes(`--${name} `), name);
    }
    for (const fault of DEFAULT_FAULTS) {
      assert.ok(help.includes(`  ${fault} `), fault);
    }
    for (const code of Object.values(EXIT_CODES)) {
      assert.match(help, new RegExp(`\\b${code} `));
    }
  });

  test('prints a replay command that parses to the same arguments', () => {
    for (const argv of [[], ['--nemesis', 'none'], ['--nemesis', 'kill,clock', '--nodes', '3', '--seed', '8']]) {
      const args = parsed(...argv);
      const [, options = ''] = commandOf(args).split(' -- ');
      assert.deepEqual(parsed(...options.split(' ')), args);
    }
  });

  test('chooses the finding with the lowest exit code as the outcome', () => {
    assert.equal(worstOf([]), 'ok');
    const found = [
      { outcome: 'liveness', text: '' },
      { outcome: 'violation', text: '' },
      { outcome: 'crash', text: '' },
    ] as const;
    assert.equal(worstOf(found), 'violation');
    assert.equal(worstOf(found.slice(0, 1)), 'liveness');
  });
});
