/** Runs inline functions as the commands and queries of one replica, at a chosen cluster version and budget. */
import type { TestContext } from 'node:test';
import { FailedRequest } from 'zlayer-consensus';
import type { CommandContext } from 'zlayer-consensus/app';
import { temporaryDirectory } from '../../../../test/support/temporary-directory.ts';
import { type Database, type Declarations, type ReadDatabase, tableBuilder } from '../../src/index.ts';
import { Replica } from '../state/replica.ts';

export async function openInline<const Tables extends Declarations>(t: TestContext | null, tables: Tables) {
  type Work = (db: Database<Tables>, context: CommandContext) => unknown;
  const { command, define } = tableBuilder(tables, { undeclared: ['raw'] });
  let works: readonly Work[] = [];
  const run = command({ run: (db, number: number, context) => works[number]?.(db, context) });
  const directory = temporaryDirectory();
  const { stateMachine } = define({ commands: { run } }).instantiate({ stateDirectory: () => directory });
  const replica = await new Replica(stateMachine).open();
  t?.after(() => stateMachine.close());
  /** Applies the functions as one group of entries. A failed one gives its error. */
  const inGroup = async (...given: Work[]): Promise<unknown[]> => {
    works = given;
    const responses = await replica.apply(given.map((_, input) => ({ command: 'run', input })));
    return responses.map((response) =>
      response instanceof FailedRequest ? response.error : (Object(response).value ?? response),
    );
  };
  const inCommand = async <T>(work: (db: Database<Tables>, context: CommandContext) => T): Promise<T> => {
    const [result] = await inGroup(work);
    return result instanceof Error ? Promise.reject(result) : result;
  };
  const inQuery = <T>(work: (db: ReadDatabase<Tables>) => T): T => stateMachine.read(work);
  return { replica, run, inGroup, inCommand, inQuery };
}
