/** Bugs of client sessions, which apply a request twice, never, or answer it wrongly (thesis §6.3). */
import type { Mutant } from '../mutant.ts';

const STATE_MACHINE = 'packages/consensus/src/apply/session-state-machine.ts';
const TABLE = 'packages/consensus/src/apply/session-table.ts';

/** All clients have sessions, which last for most runs, and answers are lost often. */
const options = { settings: { sessionTtlMs: 20_000 } } as const;

export const SESSION_MUTANTS: readonly Mutant[] = [
  {
    name: 'sessions-not-in-snapshots',
    bug: 'A snapshot has the state, but not the client sessions: whoever begins with it applies repeated requests again.',
    origin: 'thesis §6.3',
    patches: [{ file: STATE_MACHINE, search: 'return isPlain ? snapshot', replace: 'return true ? snapshot' }],
    options: { settings: { ...options.settings, isStateDurable: false } },
    pinned: [1],
  },
  {
    name: 'sessions-expire-by-local-clock',
    bug: 'Each node looks at its own clock to see whether a client session has expired, so that they disagree.',
    origin: 'thesis §6.3',
    patches: [
      {
        file: 'packages/consensus/src/engine/runtime.ts',
        search: 'new SessionStateMachine(given.stateMachine, codec);',
        replace: 'Object.assign(new SessionStateMachine(given.stateMachine, codec), { clock: given.clock });',
      },
      {
        file: STATE_MACHINE,
        search: 'if (session === undefined || isExpired(session, timeMs))',
        replace: 'if (session === undefined || isExpired(session, (this as any).clock.wallMs()))',
      },
      {
        file: STATE_MACHINE,
        search: '|| number <= newest || isExpired(session, timeMs)',
        replace: '|| number <= newest || isExpired(session, (this as any).clock.wallMs())',
      },
    ],
    options: { settings: { sessionTtlMs: 300 } },
    pinned: [1],
  },
  {
    name: 'session-answers-of-others',
    bug: 'Responses are found by the number of the request alone, and may be those of another client.',
    origin: 'thesis §6.3',
    patches: [
      {
        file: STATE_MACHINE,
        search: 'return resultOf(session.responses.get(number));',
        replace:
          'return resultOf(this.#table.copy().find(({ responses }) => responses.has(number))?.responses.get(number));',
      },
    ],
    options,
    pinned: [26],
  },
  {
    name: 'session-gap-accepted',
    bug: 'All requests below the newest one of a client session count as applied, also those that are still missing.',
    origin: 'thesis §6.3, which has one request at a time',
    patches: [
      {
        file: STATE_MACHINE,
        search: 'if (number <= session.responses.acknowledgedUpTo || session.responses.has(number))',
        replace: 'if (number <= session.responses.newest)',
      },
    ],
    options,
    pinned: [7],
  },
  {
    name: 'session-answers-given-up-early',
    bug: 'Only the newest response of a client session is kept, although older ones are still awaited.',
    origin: 'thesis §6.3',
    patches: [
      {
        file: TABLE,
        search: '    session.responses.set(number, cached);\n',
        replace: '    this.#drop(session, number - 1);\n    session.responses.set(number, cached);\n',
      },
    ],
    options,
    pinned: [7],
  },
];
