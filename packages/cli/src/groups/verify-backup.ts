/** `verify` for the result of `groups backup`. */

import { readdir } from 'node:fs/promises';
import { ConsensusError } from 'zlayer-consensus';
import type { BackupState, GroupName } from 'zlayer-groups';
import { type Context, EXIT_CODES } from '../context.ts';
import { formatCount } from '../format.ts';
import { loadGroups } from './connection.ts';
import { formatName } from './format-status.ts';

/** The maximum number of issues in the text output. `--json` lists all of them. */
const PRINTED_ISSUES_MAX = 50;

/**
 * True if `path` is a directory with a backup of groups, even an interrupted backup without a manifest. Returns false
 * for a path that cannot be read, and leaves that error to the caller.
 */
export async function isBackupOfGroups(path: string): Promise<boolean> {
  const names = await readdir(path).catch(() => []);
  return names.some((name) => /^(manifest\.jsonl|\d+\.snapshot)$/.test(name));
}

export async function verifyBackupOfGroups(context: Context, directory: string): Promise<void> {
  const { readBackupStates } = await loadGroups();
  const states = await readBackupStates(directory);
  const issues: (GroupName & { readonly problem: string })[] = [];
  for (const [position, { kind, key, snapshot }] of states.entries()) {
    const problem = await problemOf(snapshot, context.signal);
    if (problem !== null) {
      issues.push({ kind, key, problem });
    }
    context.showProgress({ step: 'verify', unit: 'groups', done: position + 1, total: states.length });
  }
  const isIntact = issues.length === 0;
  const verdict = isIntact ? 'intact' : `${issues.length} CORRUPT`;
  const lines = [
    `Backup ${directory}, ${formatCount(states.length, 'group')}, ${verdict}`,
    ...issues.slice(0, PRINTED_ISSUES_MAX).map((issue) => `${formatName(issue)}: ${issue.problem}`),
  ];
  const report = { directory, isIntact, groupCount: states.length, issues };
  context.finish(report, () => lines, isIntact ? EXIT_CODES.ok : EXIT_CODES.corrupt);
}

async function problemOf(snapshot: BackupState['snapshot'], signal: AbortSignal): Promise<string | null> {
  if (snapshot === null) {
    return 'it could not be read when the backup was made';
  }
  try {
    for await (const _chunk of snapshot.chunks) {
      signal.throwIfAborted();
    }
    return null;
  } catch (error) {
    if (ConsensusError.is(error) && error.code === 'CORRUPTION') {
      return error.message;
    }
    throw error;
  }
}
