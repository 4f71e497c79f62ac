/**
 * An application that checks its own timers and effects. Its state is an independent model of what must fire, which the
 * commands update in log order. It also has a ledger, on which commands fail.
 */

import { appBuilder } from '../../../packages/consensus/src/app/builder.ts';
import type { CommandTaking } from '../../../packages/consensus/src/app/handlers.ts';
import type { OperatorApi } from '../../../packages/consensus/src/app/operator-api.ts';
import type { Term } from '../../../packages/consensus/src/core/ids.ts';
import type { ConsensusNode } from '../../../packages/consensus/src/node/consensus-node.ts';
import type { NodeApp } from '../../../packages/consensus/src/node/node-app.ts';
import type { SeededRandom } from '../../../packages/testing/src/seeded-random.ts';
import { KEY_RETENTION_MS, type Order, RequestTimes } from '../oracles/log-time.ts';
import type { Tally } from '../tally.ts';
import type { FailingWork } from './failing-work.ts';
import { applyTransfer, type Ledger, newLedger, type Transfer } from './ledger.ts';

export interface Model {
  /** The timers that must fire. `token` distinguishes a timer from those that it has replaced. */
  readonly armed: Map<string, { readonly token: number; atMs: number; readonly everyMs: number | undefined }>;
  /** The effects that were emitted and have no result yet: the key for each token. */
  readonly open: Map<number, string>;
  readonly ledger: Ledger;
  firings: number;
}

export interface Alarm {
  readonly key: string;
  readonly afterMs: number;
  readonly everyMs: number | undefined;
}

export interface WorkloadCalls extends Pick<OperatorApi, 'deadLetters'> {
  readonly commands: {
    set(alarm: Alarm): Promise<unknown>;
    clear(key: string): Promise<unknown>;
    transfer(transfer: Transfer): Promise<unknown>;
    pay(order: Order, options: { readonly idempotencyKey: string }): Promise<unknown>;
  };
}

/** Those of timers are counted by every node that applies the entry. */
export const APP_SITUATIONS = [
  'effect retried by the same leader',
  'effect started again by a later leader',
  'recurring timer skipped an occurrence',
  'timer replaced while it was due',
  'timer cancelled while it was due',
  'snapshot installed',
  'command failed after a change',
] as const;

export interface WorkloadDeps {
  readonly situations: Pick<Tally<(typeof APP_SITUATIONS)[number]>, 'count'>;
  readonly random: SeededRandom;
  /** Without it, no timer or result fails. */
  readonly failing?: FailingWork;
  /** The longest time that an effect takes. */
  readonly effectMaxMs: number;
  /** Returns the time that a right wall clock shows. */
  readonly trueMs: () => number;
  readonly onViolation: (property: string, message: string) => void;
}

const { command, effect, define } = appBuilder(
  (): Model => ({ armed: new Map(), open: new Map(), ledger: newLedger(), firings: 0 }),
);

export function workload(deps: WorkloadDeps): NodeApp<Model, WorkloadCalls> {
  const { random, failing, effectMaxMs, situations, onViolation } = deps;
  /** The term of the latest attempt of each effect. */
  const startedIn = new Map<number, Term>();
  /** The term of the entry that completed each effect, once any node has applied it. */
  const completedIn = new Map<number, Term>();
  const times = new RequestTimes(deps.trueMs, onViolation);
  const pay = command({
    run: (_model, order: Order, { logId: { index }, timeMs }) => times.applied(order, { index, timeMs }),
  });
  const transfer = command({
    run({ ledger }, input: Transfer, { logId }) {
      situations.count('command failed after a change', input.ending !== 'succeeds');
      return applyTransfer(ledger, input, logId.index, onViolation);
    },
  });
  return {
    instantiate(host) {
      let own: ConsensusNode<unknown, unknown> | null = null;
      const work = (token: number): Promise<void> => {
        const term = own?.metrics().currentTerm ?? 0;
        if (term > (completedIn.get(token) ?? term)) {
          onViolation('completed effects do not run', `effect ${token} runs again in term ${term}`);
        }
        situations.count('effect retried by the same leader', term === startedIn.get(token));
        situations.count('effect started again by a later leader', term > (startedIn.get(token) ?? term));
        startedIn.set(token, term);
        return new Promise((resolve, reject) => {
          // Some attempts fail, and some never return.
          const outcome = random.pick([
            resolve,
            resolve,
            resolve,
            resolve,
            () => reject(new Error('failed')),
            () => {},
          ]);
          host?.timers?.setTimer(random.between(0, effectMaxMs), () => outcome());
        });
      };
      // The commands tell the oracles what was committed, so they run as in production.
      const app = definition(deps, work, completedIn, { pay, transfer });
      const { stateMachine, attach } = app.instantiate({
        ...host,
        rehearses: false,
        onUnhandled: (at, failed) =>
          failing?.isPlanned(failed.thrown) === true ? undefined : host?.onUnhandled?.(at, failed),
      });
      failing?.delayUpgrade(stateMachine);
      return {
        stateMachine,
        attach(node) {
          own = node;
          node.raft.runtime.env.events.listen(({ type }) =>
            situations.count('snapshot installed', type === 'snapshot-installed'),
          );
          return attach(node);
        },
      };
    },
  };
}

function definition(
  { effectMaxMs, failing, situations, onViolation }: WorkloadDeps,
  work: (token: number) => Promise<void>,
  completedIn: Map<number, Term>,
  others: { readonly pay: CommandTaking<Order, Model>; readonly transfer: CommandTaking<Transfer, Model> },
): NodeApp<Model, WorkloadCalls> {
  const done = command({
    run({ open }, { input: token, result: key }: { input: number; result: string }, { logId }) {
      if (open.get(token) !== key) {
        onViolation('effects complete once', `effect ${token} has a second result, or one for another key: ${key}`);
      }
      open.delete(token);
      completedIn.getOrInsert(token, logId.term);
      failing?.mayFail(token, logId.index);
    },
  });
  const notify = effect({
    run: (token: number, { key }) => work(token).then(() => key),
    onResult: done,
    concurrency: 8,
    timeoutMs: 2 * effectMaxMs,
    backoffMs: 10,
    maxBackoffMs: 100,
    maxAttempts: 1000,
  });
  const ring: CommandTaking<number, Model> = command({
    run(model, token: number, { timer, timeMs, logId, emit }) {
      const armed = model.armed.get(timer?.key ?? '');
      if (timer === null || armed?.token !== token || armed.atMs !== timer.atMs || timeMs < armed.atMs) {
        onViolation('timers fire once and not early', `${JSON.stringify({ timer, token, timeMs, armed })}`);
        return;
      }
      situations.count(
        'recurring timer skipped an occurrence',
        armed.everyMs !== undefined && armed.atMs + armed.everyMs <= timeMs,
      );
      while (armed.everyMs !== undefined && armed.atMs <= timeMs) {
        armed.atMs += armed.everyMs;
      }
      if (armed.everyMs === undefined) {
        model.armed.delete(timer.key);
        failing?.mayFail(token, logId.index);
      }
      model.firings += 1;
      model.open.set(logId.index, emit(notify, logId.index));
    },
  });
  const set = command({
    run({ armed }, { key, afterMs, everyMs }: Alarm, { schedule, timeMs, logId }) {
      situations.count('timer replaced while it was due', (armed.get(key)?.atMs ?? timeMs) < timeMs);
      schedule(key, ring, logId.index, { afterMs, everyMs });
      armed.set(key, { token: logId.index, atMs: timeMs + afterMs, everyMs });
    },
  });
  const clear = command({
    run({ armed }, key: string, { cancel, timeMs }) {
      situations.count('timer cancelled while it was due', (armed.get(key)?.atMs ?? timeMs) < timeMs);
      cancel(key);
      armed.delete(key);
    },
  });
  return define({
    commands: { set, clear, ...others },
    internalCommands: { ring, done },
    effects: { notify },
    keyRetentionMs: KEY_RETENTION_MS,
  });
}
