/** Reports the steps of all LMDB states in this process. Their files are written by native code, which has no port to wrap. */
import { types } from 'node:util';
import { SweptKeys } from '../../../packages/lmdb/src/app/swept-keys.ts';
import { StateDirectory } from '../../../packages/lmdb/src/disk/state-directory.ts';
import { StateEnvironment } from '../../../packages/lmdb/src/disk/state-environment.ts';
import type { RowChange } from '../../../packages/lmdb/src/rows/sorted-changes.ts';
import { LmdbStateMachine } from '../../../packages/lmdb/src/store/lmdb-state-machine.ts';
import type { Reporter } from '../support/reporter.ts';
import { REDO_PREFIX } from './stored-state.ts';

/** Reports a name before each step, and `<name> done` after an asynchronous one. */
export function reportStateSteps(reporter: Reporter): void {
  const observe = <T extends object>(prototype: T, method: keyof T, nameOf: (first: unknown) => string): void => {
    // Safe: the callers name methods.
    const original = prototype[method] as (...args: unknown[]) => unknown;
    Reflect.set(prototype, method, function (this: T, ...args: unknown[]): unknown {
      const name = nameOf(args[0]);
      reporter.report(name, 0);
      const result = original.apply(this, args);
      return types.isPromise(result) ? result.finally(() => reporter.report(`${name} done`, 0)) : result;
    });
  };
  observe(StateEnvironment.prototype, 'writeRows', (changes) =>
    firstKeyOf(changes)?.startsWith(REDO_PREFIX) ? 'write redo' : 'write slice',
  );
  observe(StateEnvironment.prototype, 'write', (changes) => (firstKeyOf(changes) ? 'write mark' : 'write window'));
  observe(StateEnvironment.prototype, 'append', () => 'build rows');
  observe(StateEnvironment.prototype, 'sync', () => 'build sync');
  observe(StateDirectory.prototype, 'build', () => 'build');
  observe(StateDirectory.prototype, 'removeState', () => 'remove state');
  observe(LmdbStateMachine.prototype, 'writeSoon', () => 'index step');
  observe(LmdbStateMachine.prototype, 'tryMigration', () => 'version trial');
  observe(SweptKeys.prototype, 'sweep', () => 'key sweep');
}

/** A sliced write passes arrays. A whole window is an iterator, which must not be consumed here. */
function firstKeyOf(changes: unknown): string | undefined {
  const [first]: readonly RowChange[] = Array.isArray(changes) ? changes : [];
  return first?.[0];
}
