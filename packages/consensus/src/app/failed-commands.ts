/**
 * The dead letters of commands. No caller waits for the command of a timer, `onResult` or `onDead`, so if it throws, a
 * *letter* keeps its input until an operator runs it again. The rows are a stored format: see docs/internals/formats.md.
 */

import type { LogIndex } from '../core/ids.ts';
import type { CommandContext } from './handlers.ts';
import {
  type Packed,
  pack,
  type ReadTables,
  type Row,
  type StoredInput,
  type TableName,
  type Tables,
  unpack,
} from './tables.ts';

/** The first cluster version in which a failed command is kept. */
export const LETTERS_CLUSTER_VERSION = 8;

/** The stored message of a failure is cut to this length. */
export const ERROR_LENGTH_MAX = 500;

/** The letters of a command are shown like those of an effect whose name has this prefix. No real name has a colon. */
export const COMMAND_PREFIX = 'command:';

export type Trigger = 'timer' | 'onResult' | 'onDead';

/** A value that the checksum of the state skips. */
interface Unhashed {
  readonly $packed: Packed;
}

/** A call of a command that has no caller. Its stored input is that of its timer or its effect. */
export interface TriggeredCall extends StoredInput {
  readonly command: string;
  readonly trigger: Trigger;
  /** The key of the timer or the effect. */
  readonly source: string;
  /** The time for which the timer was scheduled; `null` for an effect. */
  readonly atMs: number | null;
  /** What the command receives besides the effect's input, such as `{ result }`; `null` for a timer. */
  readonly outcome: Unhashed | null;
}

/** A letter. Its `dueMs` is the time of the last failure. */
export interface LetterRow extends Row, TriggeredCall {
  /** The log index of the last failure. A request to run the command again has no effect unless it names this `id`. */
  readonly id: LogIndex;
  readonly failures: number;
  /** False if any of the failures has kept its changes. */
  readonly isUndone: boolean;
  /** The message. Releases of the application and of Node.js may word it differently. */
  readonly error: Unhashed;
}

export interface Failure {
  readonly index: LogIndex;
  readonly timeMs: number;
  readonly message: string;
  readonly isUndone: boolean;
}

/** The number of letters of the command that `key` names. */
interface CountRow extends Row {
  readonly count: number;
}

export const LETTERS: TableName<LetterRow> = 'failed-commands';
const LETTER_COUNTS: TableName<CountRow> = 'failed-command-counts';

/** A timer has at most one letter, so a recurring one keeps only its newest failure. */
export function letterKey(trigger: Trigger, source: string): string {
  return `${trigger}:${source}`;
}

/** Returns the key of the timer or the effect in the key of a letter. Any other value is returned unchanged. */
export function sourceOf(key: unknown): unknown {
  return typeof key === 'string' ? key.replace(/^(?:timer|onResult|onDead):(?=.)/s, '') : key;
}

/** Returns a new copy of the input for the command. */
export function inputOf({ $packed, outcome }: TriggeredCall): unknown {
  const input = unpack($packed);
  return outcome === null ? input : { input, ...Object(unpack(outcome.$packed)) };
}

export function timerOf({ source, atMs }: TriggeredCall): CommandContext['timer'] {
  return atMs === null ? null : { key: source, atMs };
}

/** @param retried - The letter of the call, if that was removed in order to run it again. */
export function keepLetter(tables: Tables, call: TriggeredCall, failure: Failure, retried?: LetterRow): void {
  const { command, trigger, source, atMs, $packed, inputHash, outcome } = call;
  const previous = removeLetter(tables, letterKey(trigger, source)) ?? retried;
  tables.put(LETTERS, {
    key: letterKey(trigger, source),
    dueMs: failure.timeMs,
    id: failure.index,
    command,
    trigger,
    source,
    atMs,
    $packed,
    inputHash,
    outcome,
    failures: (previous?.failures ?? 0) + 1,
    isUndone: failure.isUndone && retried?.isUndone !== false,
    error: { $packed: pack(failure.message.slice(0, ERROR_LENGTH_MAX).toWellFormed()) },
  });
  count(tables, command, 1);
}

/** Returns the removed letter, if there was one. */
export function removeLetter(tables: Tables, key: string): LetterRow | undefined {
  const letter = tables.get(LETTERS, key);
  if (letter !== undefined) {
    tables.remove(LETTERS, key);
    count(tables, letter.command, -1);
  }
  return letter;
}

/** Returns the number of letters of each command that has any, sorted by name. */
export function letterCounts(tables: ReadTables): { readonly command: string; readonly count: number }[] {
  const commands = tables.size(LETTER_COUNTS) === 0 ? [] : [...tables.earliest(LETTER_COUNTS)];
  return commands.map(({ key }) => ({ command: key, count: letterCountOf(tables, key) }));
}

export function letterCountOf(tables: ReadTables, command: string): number {
  return tables.get(LETTER_COUNTS, command)?.count ?? 0;
}

function count(tables: Tables, command: string, change: number): void {
  const total = letterCountOf(tables, command) + change;
  if (total === 0) {
    tables.remove(LETTER_COUNTS, command);
  } else {
    tables.put(LETTER_COUNTS, { key: command, dueMs: 0, count: total });
  }
}
