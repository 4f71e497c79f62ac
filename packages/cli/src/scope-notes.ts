/** Tells the operator if a command has not covered the application's data. Notes go to stderr, also with `--json`. */

import { existsSync } from 'node:fs';
import { join } from 'node:path';
import type { Context } from './context.ts';

export function noteCatalogue({ terminal }: Context, isCatalogue: boolean | undefined): void {
  if (isCatalogue === true) {
    terminal.stderr.write(
      'note: on a host, this covers only the catalogue; for the groups, use zlayer-consensus groups\n',
    );
  }
}

export function noteHostDirectories(context: Context, ...directories: readonly string[]): void {
  noteCatalogue(
    context,
    directories.some((directory) => existsSync(join(directory, 'groups', 'journal'))),
  );
}

export function noteSqliteDirectory({ terminal }: Context, directory: string): void {
  if (existsSync(join(directory, 'db-node'))) {
    terminal.stderr.write('note: this covers only the log; for the database, use zlayer-sqlite verify\n');
  }
}
