/**
 * The application with which release 0.9.0 recorded `0.9.0/version-6.tar.gz`, after it had activated cluster version 6.
 * Do not change what its commands do. The archive has:
 *
 * | folder | contents |
 * |---|---|
 * | `node/killed`, `node/stopped`, `node/backup` | the data of a single node; the first has no snapshot |
 * | `host/killed`, `host/stopped`, `host/backup` | the same for a host with the group `first` of the kind `items`; the manifest has version 2 |
 *
 * Each got the calls `add('a')` with the idempotency key `a`, `addAndThrow('thrown')` and `add('b')`.
 */
import { type App, appBuilder, type Command, type Query } from 'zlayer-consensus/app';

const { command, query, define } = appBuilder((): string[] => []);

type Commands = {
  readonly add: Command<string[], string, string, number>;
  readonly addAndThrow: Command<string[], string, string, never>;
};
type Queries = { readonly list: Query<readonly string[], void, void, string[]> };

export const itemsApp: App<string[], Commands, Queries> = define({
  commands: {
    add: command({ run: (items, item: string) => items.push(item) }),
    addAndThrow: command({
      run(items, item: string) {
        items.push(item);
        throw new Error('after a change');
      },
    }),
  },
  queries: { list: query({ run: (items) => [...items] }) },
});
