/** `call`: runs one of the application's commands, once or for each line of a file. */

import { randomUUID } from 'node:crypto';
import { readFile } from 'node:fs/promises';
import { buffer } from 'node:stream/consumers';
import { type Command, Option } from 'commander';
import { ConsensusError } from 'zlayer-consensus';
import { type CallOutcome, type CallsResponse, type ConnectionOptions, ResponseError } from 'zlayer-consensus/toolkit';
import { type InputLine, parseLines } from '../call-file.ts';
import { addConnectionOptions, ClusterClient } from '../cluster-client.ts';
import { type Context, EXIT_CODES } from '../context.ts';
import { formatCount, formatNumber, formatSize, formatTime } from '../format.ts';
import { importLines, type Send, type Tally } from '../import-lines.ts';
import { parsePositive, parseText, UsageError } from '../options.ts';
import { parseArgument } from '../query-input.ts';

const HELP = `Prints the command's result as JSON, with the tags of inspect --state. The input may use them too. Works with any node, needs the role admin, and is audited.

--each-line checks the whole file, calls the command with each line in order, and prints the lines that fail. Each line has an idempotency key from its content, so repeating the command with the whole file, even a corrected one, applies only the new lines. That lasts as long as the nodes keep the keys, and the command says until when. To apply the same lines again, pass another --idempotency-key.`;

interface Options extends ConnectionOptions {
  readonly eachLine?: string;
  readonly idempotencyKey?: string;
  readonly keys: boolean;
  readonly stopOnError?: boolean;
  readonly timeoutMs?: number;
}

export function addCallCommand(program: Command, context: Context): void {
  addConnectionOptions(program.command('call'))
    .usage('[options] <name> [json] --url <url>')
    .summary("run one of the application's commands, once or for each line of a file")
    .description(HELP)
    .argument('<name>', 'the name of the command')
    .argument('[json]', 'its input (default: none)')
    .option('--each-line <file>', 'a file with one JSON input on each line, or - for stdin')
    .option('--idempotency-key <key>', 'the key of the call (default: random), or a name for the import', parseText)
    .addOption(
      new Option('--no-keys', 'use no keys, so that a repetition is applied again').conflicts('idempotencyKey'),
    )
    .option('--stop-on-error', 'wait for each line, and stop at the first that fails; much slower')
    .option('--timeout-ms <ms>', "the time to wait for each call (default: the node's proposeTimeoutMs)", parsePositive)
    .action(async (name: string, json: string | undefined, options: Options) => {
      if (options.eachLine !== undefined && json !== undefined) {
        throw new UsageError('pass either an input or --each-line');
      }
      await (options.eachLine === undefined
        ? callOnce(context, name, json, options)
        : callEachLine(context, name, options.eachLine, options));
    });
}

async function connect({ signal }: Context, command: string, options: Options): Promise<Send> {
  const client = await ClusterClient.open(options, signal);
  const { isCatalogue } = await client.nodeStatus();
  if (isCatalogue === true) {
    throw new Error(`${options.url} is a host of groups: call their commands from a program, with \`GroupClient\``);
  }
  // Safe: the node serializes this type.
  return async (calls) =>
    (await client.runAction('callCommands', { command, calls }, options.timeoutMs)) as CallsResponse;
}

async function callOnce(context: Context, name: string, json: string | undefined, options: Options): Promise<void> {
  const input = json === undefined ? undefined : parseArgument(json);
  const idempotencyKey = options.keys ? (options.idempotencyKey ?? randomUUID()) : undefined;
  const send = await connect(context, name, options);
  try {
    const [outcome] = (await send([{ input, idempotencyKey }])).outcomes;
    if (outcome !== undefined) {
      printOutcome(context, outcome);
    }
  } catch (error) {
    const hasCode = ConsensusError.is(error) || error instanceof ResponseError;
    const mayBeApplied = context.signal.aborted || !hasCode || error.code === 'INDETERMINATE';
    const isRefused = typeof Object(error)['statusCode'] === 'number';
    if (mayBeApplied && !isRefused && idempotencyKey !== undefined) {
      context.note(`the command may have run: to repeat it safely, pass --idempotency-key ${idempotencyKey}`);
    }
    throw error;
  }
}

function printOutcome(context: Context, outcome: CallOutcome): void {
  if ('failure' in outcome) {
    throw new ResponseError(outcome.failure.code, outcome.failure.message);
  }
  if (outcome.isRepeat) {
    context.note('the key is known, so this is the outcome of an earlier call');
  }
  if (outcome.ok) {
    context.print(JSON.stringify(outcome.value, null, 2).split('\n'));
    return;
  }
  const message = 'the command rejected its input';
  if (context.json) {
    context.printJson({ error: { code: 'INVALID_REQUEST', message, rejection: outcome.error } });
  }
  context.note([message, JSON.stringify(outcome.error)]);
  context.exitCode = EXIT_CODES.failed;
}

async function callEachLine(context: Context, name: string, file: string, options: Options): Promise<void> {
  const bytes = await (file === '-' ? buffer(context.terminal.stdin) : readFile(file));
  const lines = parseLines(file === '-' ? 'stdin' : file, bytes, options.idempotencyKey ?? 'line');
  const send = await connect(context, name, options);
  // A request without calls checks the role and the command's name, and returns the limits.
  const limits = await send([]);
  checkLimits(lines, limits, options);
  const tally: Tally = {
    lineCount: lines.length,
    appliedCount: 0,
    repeatedCount: 0,
    failures: [],
    keysKeptUntilMs: options.keys ? Date.now() + limits.keysKeptMs : null,
  };
  try {
    await importLines(context, lines, { send, tally, keys: options.keys, stopOnError: options.stopOnError === true });
  } finally {
    context.stopProgress();
    context.note(summaryOf(tally));
  }
  if (context.json) {
    context.printJson(tally);
  }
  context.exitCode = tally.failures.length > 0 ? EXIT_CODES.failed : EXIT_CODES.ok;
}

function checkLimits(lines: readonly InputLine[], { maxKeys, inputBytesMax }: CallsResponse, { keys }: Options): void {
  const long = lines.find(({ text }) => Buffer.byteLength(text) > inputBytesMax);
  if (long !== undefined) {
    throw new Error(`line ${long.line} exceeds ${formatSize(inputBytesMax)}: split it. No command was called`);
  }
  if (keys && maxKeys !== null && lines.length > maxKeys) {
    const problem = `the application keeps ${formatCount(maxKeys, 'key')} (maxKeys), too few for ${formatCount(lines.length, 'line')}`;
    throw new Error(`${problem}: put more rows on each line, or pass --no-keys. No command was called`);
  }
}

function summaryOf({ lineCount, appliedCount, repeatedCount, failures, keysKeptUntilMs }: Tally): string[] {
  const leftCount = lineCount - appliedCount - repeatedCount - failures.length;
  const counts = [
    `${formatNumber(appliedCount)} applied`,
    `${formatNumber(repeatedCount)} skipped as applied before`,
    `${formatNumber(failures.length)} failed`,
    ...(leftCount > 0 ? [`${formatNumber(leftCount)} not sent or not confirmed`] : []),
  ];
  const summary = [`${formatCount(lineCount, 'line')}: ${counts.join(', ')}`];
  if (keysKeptUntilMs !== null && lineCount > 0) {
    summary.push(`Repeating this command with the whole file is safe until ${formatTime(keysKeptUntilMs)}.`);
  }
  if (failures.some(({ isRepeat }) => isRepeat)) {
    summary.push(
      'A line that failed keeps its outcome. To try it unchanged, put it in a new file with another --idempotency-key.',
    );
  }
  return summary;
}
