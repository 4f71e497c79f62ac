/** Value parsers for commander, and options that several commands share. */
import { InvalidArgumentError, Option } from 'commander';
import { pathProblem, splitList } from 'zlayer-consensus/toolkit';

/** An invalid command line that commander cannot detect, such as a missing combination of options. */
export class UsageError extends Error {
  constructor(message: string) {
    super(message);
    this.name = 'UsageError';
  }
}

/**
 * Parses a path or a name. A leading dash is rejected because commander takes whatever follows an option as its value:
 * `--to --dry-run` would otherwise treat `--dry-run` as a path.
 */
export function parseText(value: string): string {
  if (value === '' || value.startsWith('-')) {
    throw new InvalidArgumentError('It must not be empty or start with a dash.');
  }
  return value;
}

/** Parses the path of a file or folder that the command may create. */
export function parseNewPath(value: string): string {
  const problem = pathProblem(parseText(value));
  if (problem !== null) {
    throw new InvalidArgumentError(`It ${problem}.`);
  }
  return value;
}

/** Parses a name that the command records, such as in a certificate. */
export function parseNewName(value: string): string {
  if (value !== value.trim()) {
    throw new InvalidArgumentError('It must not begin or end with white space.');
  }
  return parseText(value);
}

export function parseAddress(value: string): string {
  if (/\s/.test(value)) {
    throw new InvalidArgumentError('It must not contain white space.');
  }
  return parseText(value);
}

export function parseNonNegative(value: string): number {
  return parseInteger(value, 0);
}

export function parsePositive(value: string): number {
  return parseInteger(value, 1);
}

function parseInteger(value: string, min: number): number {
  const number = Number(value);
  if (!/^\d+$/.test(value.trim()) || !Number.isSafeInteger(number) || number < min) {
    throw new InvalidArgumentError(`It must be an integer of at least ${min}.`);
  }
  return number;
}

/** `--bump-index` of `restore` and `recover-quorum`. */
export function bumpIndexOption(): Option {
  const description = 'continue the log after this index (default: the current time in microseconds)';
  return new Option('--bump-index <index>', description).argParser(parseNonNegative);
}

/** Parses IDs that are separated by commas, such as `1,2`. */
export function parseIds(value: string): number[] {
  return parseList(value).map((id) => parsePositive(id));
}

/** Parses one or more items that are separated by commas. */
export function parseList(value: string): string[] {
  try {
    return splitList('It', parseText(value.trim()));
  } catch (error) {
    throw new InvalidArgumentError(String(Object(error).message));
  }
}
