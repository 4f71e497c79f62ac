/** An application without schemas, which passes its input unchecked to the state, to timers and to effects. */
import type { App, AppBuilder, When } from 'zlayer-consensus/app';
import type { SeededRandom } from '../../../packages/testing/src/seeded-random.ts';
import { type Call, SECRET } from './request-frames.ts';

/** How the application stores values by name. */
export interface Values<State> {
  put(state: State, name: string, value: unknown): void;
  get(view: unknown, name: string): unknown;
}

export const IN_MEMORY: Values<Map<string, unknown>> = {
  put: (state, name, value) => void state.set(name, value),
  // Safe: the view of a state in memory is that state.
  get: (view, name) => (view as ReadonlyMap<string, unknown>).get(name),
};

/** The name of a value and of a timer. Only `protect` and `overwrite` change them, and only `reveal` reads them. */
export const PROTECTED = 'protected';

export const PROTECT: object = { command: 'protect', input: SECRET };

const HOUR_MS = 3_600_000;

interface Input {
  readonly key: string;
  readonly value: unknown;
  readonly when: When;
}

export function fuzzedApp<State, View>(
  builder: AppBuilder<State, View>,
  values: Values<State>,
): App<View, object, object> {
  const { command, query, effect, define } = builder;
  const storeAs = (name: string) =>
    command({
      run: (state, input: unknown) => values.put(state, name, input),
      // The cast is wrong on purpose: the library must handle any result.
      nextTime: (input) => Object(input)['nextMs'] as number,
    });
  const [record, overwrite] = [storeAs('background'), storeAs(PROTECTED)];
  const echo = effect({
    run: (input: unknown) => (Object(input)['fails'] ? Promise.reject(input) : input),
    onResult: record,
    onDead: record,
    maxAttempts: 2,
    backoffMs: 1,
  });
  const unprotected = (key: string): string => (key === PROTECTED ? 'other' : key);
  return define({
    commands: {
      put: storeAs('own'),
      echo: command({ run: (_state, input: Input) => input.value }),
      schedule: command({
        run: (_state, { key, value, when }: Input, { schedule }) => schedule(unprotected(key), record, value, when),
      }),
      cancel: command({ run: (_state, { key }: Input, { cancel }) => cancel(unprotected(key)) }),
      emit: command({ run: (_state, input: Input, { emit }) => emit(echo, input.value) }),
      protect: command({
        run(state, input: unknown, { schedule }) {
          values.put(state, PROTECTED, input);
          schedule(PROTECTED, overwrite, input, { afterMs: HOUR_MS });
        },
      }),
    },
    internalCommands: { record, overwrite },
    queries: {
      get: query({ run: (view) => values.get(view, 'own') }),
      reveal: query({ run: (view) => values.get(view, PROTECTED) }),
    },
    effects: { echo },
  });
}

/** Returns a command or a query, or a request that only the leader may make for a timer or an effect. */
export function validAppCall(random: SeededRandom): Call {
  const key = random.pick(['a', 'b', PROTECTED]);
  const id = random.below(10);
  const value = { items: [id, 'text'], fails: random.chance(0.3), nextMs: null };
  const when = random.pick([{ afterMs: 0 }, { atMs: 1, everyMs: HOUR_MS }, { everyMs: HOUR_MS }, { recurring: true }]);
  const outcome = { effect: 'echo', key, id, seenAt: id, command: random.pick(['overwrite', 'put']) };
  switch (random.weighted({ command: 7, system: 2, query: 1 })) {
    case 'command': {
      const command = random.pick([
        'put',
        'echo',
        'schedule',
        'schedule',
        'cancel',
        'emit',
        'emit',
        'protect',
        'overwrite',
      ]);
      const idempotencyKey = random.chance(0.3) ? `key ${random.below(100)}` : undefined;
      return { method: 'propose', request: { command, input: { key, value, when }, idempotencyKey } };
    }
    case 'system':
      return {
        method: 'propose',
        request: random.pick([
          { system: random.pick(['fire', 'postpone']), key, id, nextMs: null, error: 'failed' },
          { system: random.pick(['cancel', 'retry', 'discard', 'discard-pending']), key },
          { system: random.pick(['attempt', 'fail']), ...outcome, unfinished: 1, error: 'failed', retryAfterMs: null },
          { system: 'succeed', ...outcome, result: value },
          { system: 'repeat', response: value },
        ]),
      };
    case 'query':
      return { method: 'query', request: { query: random.pick(['get', 'reveal']), input: value } };
  }
}
