/** Recognizes a path that is a mistake, before a directory or file of that name is created. */
import { fileExists, strayWhiteSpaceProblem } from 'zlayer-consensus/toolkit';

const MISTAKES: readonly (readonly [pattern: RegExp, problem: string])[] = [
  [/^$/, 'is empty'],
  [/^['"]/, 'begins with a quote, which only a shell removes: remove the quotes'],
  [/^~/, 'begins with ~, which only a shell expands: write the whole path'],
  [/^\ufffd/, 'begins with U+FFFD, as text from a file in UTF-16 does: save that file as UTF-8'],
  [/^s3:/i, 'would be a local path: only the store of a backup can be in S3, written as s3://BUCKET/PREFIX'],
  [/^[a-z][a-z\d+.-]+:/i, 'begins like a URL: remove the scheme, or begin the path with ./'],
];

/** Returns what is wrong with a path that does not exist, or null. */
export function pathProblem(path: string): string | null {
  const [, problem] = MISTAKES.find(([pattern]) => pattern.test(path)) ?? [];
  return problem === undefined || fileExists(path) ? strayWhiteSpaceProblem(path) : problem;
}

/** @throws TypeError if `pathProblem` finds a problem in the value of the option `name` */
export function checkPath(name: string, path: string): void {
  const problem = pathProblem(path);
  if (problem !== null) {
    throw new TypeError(`${name} ${JSON.stringify(path)} ${problem}`);
  }
}
