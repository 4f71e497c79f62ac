/** Generates long, deterministic histories of many clients that are linearizable by construction. */
import { seededRandom } from '../../../../test/support/random.ts';
import type { KeyValueInput, KeyValueOutput } from '../../src/linearizability/models/key-value-operations.ts';
import type { Operation } from '../../src/linearizability/operation.ts';
import { stores } from './objects.ts';
import type { Respond } from './random-histories.ts';

export type StoreOperation = Operation<KeyValueInput, KeyValueOutput>;

export interface LargeHistorySize {
  readonly seed: number;
  readonly operations: number;
  readonly keys: number;
  readonly clients: number;
  /** Fraction of operations with an unknown outcome. Half of them never take effect. */
  readonly unknown: number;
}

export interface LargeHistoryOptions extends LargeHistorySize {
  /** Fraction of operations that list all keys. */
  readonly lists?: number;
}

/** Generates requests and provides the object that executes them. */
export interface Workload<Input, Output> {
  /** Returns the `n`th request. */
  readonly call: (random: () => number, n: number) => Input;
  readonly respond: Respond<Input, Output>;
}

interface Planned<Input> {
  readonly input: Input;
  readonly process: number;
  readonly callAt: number;
  readonly pointAt: number;
  readonly returnAt: number;
  readonly fate: 'ok' | 'late' | 'lost';
}

export function largeHistory(options: LargeHistoryOptions): readonly StoreOperation[] {
  return largeHistoryOf(options, {
    call: (random, n) => randomInput(random, n, options),
    respond: stores.createObject(),
  });
}

/** Each client makes one call at a time. After an unknown outcome, it continues under a new name. */
export function largeHistoryOf<Input, Output>(
  options: LargeHistorySize,
  { call, respond }: Workload<Input, Output>,
): readonly Operation<Input, Output>[] {
  const random = seededRandom(options.seed);
  const freeAt = Array.from({ length: options.clients }, () => random() * 10);
  const names = freeAt.map((_, client) => client);
  const planned: Planned<Input>[] = [];
  for (let n = 0; n < options.operations; n += 1) {
    const client = freeAt.indexOf(Math.min(...freeAt));
    const callAt = (freeAt[client] ?? 0) + random();
    const returnAt = callAt + 1 + random() * 9;
    const isUnknown = random() < options.unknown;
    let fate: 'ok' | 'late' | 'lost' = 'ok';
    if (isUnknown) {
      fate = random() < 0.5 ? 'late' : 'lost';
    }
    const pointAt = fate === 'late' ? callAt + random() * 200 : callAt + random() * (returnAt - callAt);
    const input = call(random, n);
    planned.push({ input, process: names[client] ?? 0, callAt, pointAt, returnAt, fate });
    freeAt[client] = returnAt;
    if (isUnknown) {
      names[client] = (names[client] ?? 0) + options.clients;
    }
  }
  return execute(planned, respond);
}

function execute<Input, Output>(
  planned: readonly Planned<Input>[],
  respond: Respond<Input, Output>,
): readonly Operation<Input, Output>[] {
  const results = new Map<Planned<Input>, { readonly output: Output }>();
  for (const operation of planned.toSorted((a, b) => a.pointAt - b.pointAt)) {
    if (operation.fate === 'lost') {
      continue;
    }
    results.set(operation, { output: respond(operation.input, Math.floor(operation.pointAt)) });
  }
  return planned.map((operation): Operation<Input, Output> => {
    const { process, input, callAt, returnAt } = operation;
    const known = results.get(operation);
    if (operation.fate !== 'ok' || known === undefined) {
      return { type: 'unknown', process, input, callAt };
    }
    return { type: 'ok', process, input, output: known.output, callAt, returnAt };
  });
}

/** Every write has a unique value, and a cas expects a recently written one. */
function randomInput(random: () => number, n: number, { keys, lists = 0 }: LargeHistoryOptions): KeyValueInput {
  if (random() < lists) {
    return { type: 'list', prefix: '' };
  }
  const key = `key ${Math.floor(random() * keys)}`;
  const kind = random();
  if (kind < 0.45) {
    return { type: 'get', key };
  }
  if (kind < 0.8) {
    return { type: 'put', key, value: n };
  }
  if (kind < 0.85) {
    return { type: 'delete', key };
  }
  return { type: 'cas', key, from: n - Math.ceil(random() * 20), to: n };
}
