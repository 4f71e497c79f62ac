/** Shows at which cluster version a command is applied, and writes logs that lack the current one. */
import type { TestContext } from 'node:test';
import type { Commands } from '../../src/base/ports/state-machine.ts';
import { DueUpgrade } from '../../src/engine/due-upgrade.ts';
import { override } from './override.ts';

/** Keeps leaders from appending the upgrade that is due, as in a log of an earlier release. Returns the undo. */
export function omitDueUpgrades(t: TestContext): () => void {
  const { mock } = t.mock.method(DueUpgrade.prototype, 'take', () => null);
  return () => mock.restore();
}

/** Returns commands that call `onCommand` with each request, and the cluster version by whose rules it is applied. */
export function watchVersions<Request, Response>(
  commands: Commands<Request, Response>,
  onCommand: (request: Request, clusterVersion: number) => void,
): Commands<Request, Response> {
  return override(commands, {
    next() {
      const command = commands.next();
      if (command !== null) {
        onCommand(command.request, commands.clusterVersion);
      }
      return command;
    },
  });
}
