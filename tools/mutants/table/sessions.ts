/** Client session bugs that apply a request twice or never, or return the wrong response (thesis §6.3). */
import type { AnyMutant } from '../mutant.ts';

const STATE_MACHINE = 'packages/consensus/src/engine/apply/replicated-state.ts';
const CURSOR = 'packages/consensus/src/engine/apply/command-cursor.ts';
const TABLE = 'packages/consensus/src/engine/apply/session-table.ts';

/** All clients have sessions, which last for most of a run. */
const options = { settings: { sessionTtlMs: 20_000 } } as const;

export const SESSION_MUTANTS: readonly AnyMutant[] = [
  {
    name: 'sessions-not-in-snapshots',
    bug: 'A snapshot omits the client sessions, so a node that restores it applies retried requests again.',
    origin: 'thesis §6.3',
    patches: [
      {
        file: STATE_MACHINE,
        search: 'storesTableInSnapshot ? this.#table.copy() : []',
        replace: 'this.#table.copy().slice(0, 0)',
      },
    ],
    options: { settings: { ...options.settings, isStateDurable: false } },
  },
  {
    name: 'sessions-expire-by-local-clock',
    bug: 'Each node expires client sessions by its own clock, so the nodes diverge.',
    origin: 'thesis §6.3',
    patches: [
      {
        file: 'packages/consensus/src/node/runtime/runtime.ts',
        search: 'new ReplicatedState(given.stateMachine, codec, given.requiredVersion);',
        replace: 'new ReplicatedState(given.stateMachine, Object.assign(codec, { clock: given.clock }));',
      },
      {
        file: CURSOR,
        search: 'isExpired(session, this.#timeMs)',
        replace: 'isExpired(session, (this.#deps.codec as any).clock.wallMs())',
      },
    ],
    options: { settings: { sessionTtlMs: 300 } },
  },
  {
    name: 'session-gap-accepted',
    bug: 'All sequence numbers below the highest of a session count as applied, including missing ones.',
    origin: 'thesis §6.3, which assumes one request at a time',
    patches: [
      {
        file: CURSOR,
        search: 'if (number <= session.responses.acknowledgedUpTo)',
        replace: 'if (number <= session.responses.newest)',
      },
    ],
    options,
  },
  {
    name: 'session-responses-evicted-early',
    bug: 'Only the latest response of a session is cached, although earlier ones are still awaited.',
    origin: 'thesis §6.3',
    patches: [
      {
        file: TABLE,
        search: '    session.responses.set(number, cached);\n',
        replace: '    this.#drop(session, number - 1);\n    session.responses.set(number, cached);\n',
      },
    ],
    options,
  },
  {
    name: 'client-calls-share-any-deadline',
    bug: 'Concurrent calls of a client all get the deadline of the first.',
    origin: 'a hazard of batching',
    patches: [
      {
        file: 'packages/consensus/src/client/shared-timeout.ts',
        search: 'Math.floor(deadlineMs) === Math.floor(first.deadlineMs)',
        replace: 'deadlineMs > 0',
      },
    ],
    options: { workload: 'clients' },
    outcomes: ['crash'],
  },
];
