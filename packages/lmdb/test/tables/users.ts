/** Releases of an application with one table of users, which differ in its declaration. */
import { SILENT_LOGGER } from 'zlayer-consensus/toolkit';
import { freeAddresses } from '../../../../test/support/free-addresses.ts';
import { type TableBuilderOptions, table, tableBuilder } from '../../src/index.ts';

export interface User {
  id: number;
  mail: string;
  age: number;
}

export const users = table<User>().key('id');
export const withMail = users.unique('mail', ['mail'], { sinceVersion: 2 });

export function some(count: number): User[] {
  return Array.from({ length: count }, (_, id) => ({ id, mail: `m${count - id}`, age: (7 * id) % 90 }));
}

interface ReleaseOptions extends TableBuilderOptions {
  readonly min?: number;
  /** Changes rows in the migration to the highest version. */
  readonly migrate?: (row: User) => void;
  /** The rows that this migration inserts first. */
  readonly seed?: User[] | undefined;
}

export function release(declaration: object, max = 1, given: ReleaseOptions = {}) {
  const { min = 1, migrate, seed, ...options } = given;
  // Safe: a test reads the index only in releases that declare it.
  const { command, query, define } = tableBuilder({ users: declaration as typeof withMail }, options);
  const app = define({
    commands: {
      put: command({ run: (db, rows: User[]) => rows.map((row) => db.users.insert(row)).length }),
      setMail: command({
        run: (db, { id, mail }: Omit<User, 'age'>) =>
          db.users.update({ id }, (row) => void Object.assign(row, { mail })),
      }),
      remove: command({ run: (db, id: number) => db.users.delete({ id }) }),
      isTaken: command({ run: (db, mail: string) => db.users.by.mail.has({ mail }) }),
    },
    queries: {
      all: query({ run: (db) => db.users.range().toArray() }),
      byMail: query({ run: (db) => db.users.by.mail.range().toArray() }),
      isReady: query({ run: (db) => db.users.by.mail.isReady }),
    },
    versions: { min, max },
    migrations: (migrate || seed) && {
      [max]: (db) => {
        for (const row of seed ?? []) {
          db.users.insert(row);
        }
        for (const row of db.users.range()) {
          db.users.update(row, (each) => migrate?.(each));
        }
      },
    },
  });
  return { app };
}

/** The settings of the only node of a cluster. */
export async function settingsIn(directory: string) {
  const [address = ''] = await freeAddresses(1);
  const config = { heartbeatIntervalMs: 50, electionTimeoutMinMs: 300, electionTimeoutMaxMs: 600 };
  return { id: 1, address, peers: [address], directory, config, logger: SILENT_LOGGER };
}
