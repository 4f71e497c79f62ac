/** The mistakes that the compiler refuses, with their messages, and the correct programs that it must accept. */
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { test } from 'node:test';
import { appBuilder, type BusinessError, reject } from 'zlayer-consensus/app';
import { problemsOf } from '../../../../test/docs/compile.ts';
import { sameType } from './support.ts';

const PRELUDE = `
import { type AppNode, appBuilder, reject } from 'zlayer-consensus/app';
class Money { cents = 0; add(): void {} }
class Taken extends Error { code = 'TAKEN'; }
interface Tree { children: Tree[]; price?: Money }
const { command, effect, query, define } = appBuilder((): number[] => []);
const app = define({ commands: { add: command({ run: (list) => list.push(1) }) } });
declare const node: AppNode<typeof app>;
`;

const NOT_PLAIN = /the state must be plain data/;
const MISTAKES: readonly (readonly [code: string, message: RegExp])[] = [
  ['appBuilder(() => new Money())', NOT_PLAIN],
  ['appBuilder(() => ({ total: new Money() }))', NOT_PLAIN],
  ['appBuilder(() => new Map<string, { prices: Set<Money | null>[] }>())', NOT_PLAIN],
  ['appBuilder(() => new Map<Money, number>())', NOT_PLAIN],
  ['appBuilder((): Record<string, [string, Money]> => ({}))', NOT_PLAIN],
  ['appBuilder<Tree>(() => ({ children: [] }))', NOT_PLAIN],
  ['appBuilder((): { total?: Money } => ({}))', NOT_PLAIN],
  ...['Map<string, number>', 'Set<string>', 'Array<string>', 'Date'].map(
    (base) => [`appBuilder(() => ({ part: new (class extends ${base} { reset(): void {} })() }))`, NOT_PLAIN] as const,
  ),
  ['appBuilder(() => ({ pattern: /a/ }))', NOT_PLAIN],
  ['appBuilder(() => ({ format: () => 1 }))', NOT_PLAIN],
  ['reject(new Taken())', /reject takes plain data, not an Error/],
  ["reject(Object.assign(new Error(), { code: 'A' }))", /reject takes plain data, not an Error/],
  ["node.commands.add({ idempotencyKey: 'a' })", /not assignable to parameter of type 'void/],
  ['query({ run: (list) => list.sort() })', /'sort' does not exist/],
  [
    'effect({ run: () => new Response(), onResult: command({ run: (_, { result }: { result: Response }) => result.ok }) })',
    /onResult cannot read a result that is not plain data/,
  ],
];

for (const exactOptionalPropertyTypes of [true, false]) {
  test(`the compiler explains each mistake, with exactOptionalPropertyTypes: ${exactOptionalPropertyTypes}`, () => {
    const source = PRELUDE + MISTAKES.map(([code]) => `${code};\n`).join('');
    const files = new Map([[`${import.meta.dirname}/wrong.ts`, source]]);
    // The correct programs below must add no problem with this version of the compiler either.
    files.set(import.meta.filename, readFileSync(import.meta.filename, 'utf8'));
    const problems = problemsOf(files, { exactOptionalPropertyTypes })
      .join('\n')
      .split(/\n(?=\S)/);
    assert.equal(problems.length, MISTAKES.length, problems.join('\n'));
    for (const [position, [, message]] of MISTAKES.entries()) {
      assert.match(problems[position] ?? '', message);
    }
  });
}

type Json = string | number | boolean | null | Json[] | { [name: string]: Json };
type Trie = Map<string, Trie | Set<Trie>>;
type Expression = number | readonly ['+', Expression, ...Expression[]];

interface Stored {
  primitives: [null, undefined, boolean, number, bigint, string & { readonly brand: 'id' }];
  binary: [Buffer, Uint8Array, Float64Array, BigInt64Array, DataView, ArrayBuffer, ArrayBufferLike];
  containers: [ReadonlyMap<{ id: number }, Date>, ReadonlySet<Readonly<Date>>, Record<string, readonly number[]>];
  vague: [unknown, object, never[], Iterable<string>, ArrayLike<number>, ReturnType<typeof JSON.parse>];
  wrappers: [typeof Object.prototype, typeof String.prototype, typeof Number.prototype];
  recursive: [Json, Trie, Expression, Stored?];
  parent?: Stored | null;
}

/** Never called: the type check of the repository fails if one of these programs is refused. */
export function correctPrograms<Value, State extends object, Reason extends BusinessError>(
  stored: Stored,
  initialState: () => State,
  reason: Reason,
): void {
  appBuilder(() => stored).command({ run: (state) => sameType<typeof state, Stored>(true) });
  appBuilder(() => ({ isOpen: false, name: '' })).command({
    run: (state) => sameType<typeof state, { isOpen: boolean; name: string }>(true),
  });
  appBuilder(() => JSON.parse('{}'));
  appBuilder(() => new Map());
  appBuilder(() => new Map<string, Value>());
  appBuilder((): { last: Value | null; all: Value[] } => ({ last: null, all: [] }));
  appBuilder(initialState);
  appBuilder<{ mode: 'open' | 'closed'; seats: Map<string, string> }>(() => ({ mode: 'open', seats: new Map() }));
  // A state with its own storage has no initial state, and may have methods.
  appBuilder<{ put(key: string): void }>();
  reject(reason);
  reject({ ...reason, status: 409 });
  reject(JSON.parse('{}'));
  reject({ code: 'TOO_FEW_CHIPS', stack: 5 });
  const { error } = reject({ code: 'TAKEN', name: 'Ada', message: 'taken' });
  sameType<typeof error, { readonly code: 'TAKEN'; readonly name: 'Ada'; readonly message: 'taken' }>(true);
}
