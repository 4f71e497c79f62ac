// Random commands that use every kind of plain data, for the model test of the journal.
// biome-ignore-all lint/suspicious/noExplicitAny: the commands work on values of every shape
import { isDeepStrictEqual, types } from 'node:util';
import { SeededRandom } from '../../../testing/src/seeded-random.ts';

export const isObject = (value: unknown): value is any => typeof value === 'object' && value !== null;
export const isLeaf = (value: unknown): boolean => types.isDate(value) || ArrayBuffer.isView(value);

/** Describes a value with its order, holes, shared objects and integrity levels. It avoids the guards of collections. */
export function signature(root: unknown, onObject: (object: object) => void = () => undefined): string {
  const numbers = new Map<any, number>();
  const name = (value: unknown): string => {
    if (isObject(value) && !numbers.has(value)) {
      numbers.set(value, numbers.size);
    }
    return isObject(value) ? `#${numbers.get(value)}` : String(value);
  };
  const describe = (value: any): string => {
    if (isLeaf(value)) {
      return types.isDate(value) ? `date ${value.getTime()}` : `bytes ${[...value]}`;
    }
    const level = `${Object.isExtensible(value)} ${Object.isSealed(value)} ${Object.isFrozen(value)}`;
    if (value instanceof Map || value instanceof Set) {
      const entries = Object.getPrototypeOf(value).entries.call(value);
      return `${value.constructor.name} ${value.size} ${[...entries].flat().map(name)}`;
    }
    return `${Array.isArray(value) ? value.length : 'object'} ${level} ${Object.entries(value).flat().map(name)}`;
  };
  const lines = [name(root)];
  for (const value of numbers.keys()) {
    onObject(value);
    lines.push(describe(value));
  }
  return lines.join('\n');
}

export function initialState(): any {
  const rows = (count: number) =>
    Array.from({ length: count }, (_, at) => [`k${at}`, at % 8 === 0 ? { at } : at] as const);
  const shared = { tags: new Set(['a', 'b']), at: new Date(5) };
  return {
    map: new Map<unknown, unknown>([...rows(70), ['shared', shared]]),
    set: new Set<unknown>([...rows(40).map(([key]) => key), shared]),
    dictionary: Object.fromEntries(rows(40)),
    list: [1, shared, { bytes: Float64Array.of(1, 2) }, [2, 3], Uint8Array.of(1, 2, 3)],
  };
}

/** Makes the same changes and observations for the same seed and state. */
export class RandomCommand {
  readonly seen: string[] = [];
  readonly #random: SeededRandom;
  readonly #mayFreeze: boolean;
  /** The objects that the command has reached or created. The first is the state. */
  readonly #held: any[] = [];

  constructor(seed: number, mayFreeze: boolean) {
    this.#random = new SeededRandom(seed);
    this.#mayFreeze = mayFreeze;
  }

  run(state: unknown, stepsMax = 30): void {
    const held = this.#held;
    held.push(state);
    for (let left = 1 + this.#below(stepsMax); left > 0; left -= 1) {
      const it = this.#below(2) === 0 ? held.at(-1) : this.#any();
      try {
        this.#see(this.#pick(this.#stepsFor(it))());
      } catch (error) {
        // Changing a frozen object must fail in the same way.
        if (!(this.#mayFreeze && error instanceof TypeError)) {
          throw error;
        }
        this.seen.push('refused');
      }
      if (this.#below(40) === 0) {
        this.seen.push(signature(structuredClone(this.#any())));
      }
    }
  }

  #below(count: number): number {
    return Math.floor(this.#random.next() * count);
  }

  #pick<T>(items: readonly T[]): T {
    return items[this.#below(items.length)] as T;
  }

  #any(): any {
    return this.#pick(this.#held);
  }

  #key(): string {
    return this.#pick([`k${this.#below(80)}`, `k${this.#below(4)}`, `${this.#below(4)}`]);
  }

  #keyOf(collection: any): unknown {
    return this.#pick([() => this.#any(), () => this.#key(), () => this.#pick([...collection.keys()])])();
  }

  readonly #value = (): unknown => {
    const containers = [
      () => ({ n: this.#below(9), inner: this.#any() }),
      () => [this.#any(), this.#below(9)],
      () => new Map<unknown, unknown>().set(this.#key(), this.#any()).set(this.#any(), 1),
      () => new Set([this.#any(), 1]),
    ];
    const made = this.#pick<() => unknown>([
      () => this.#below(100),
      () => this.#below(100),
      () => this.#any(),
      ...containers,
      () => new Date(this.#below(99)),
      () => Int32Array.of(this.#below(9), 2),
      () => (this.#held.length > 2 && this.#below(3) === 0 ? structuredClone(this.#held.at(-1)) : null),
      () => (this.#mayFreeze ? Object.freeze(this.#pick<() => object>(containers)()) : undefined),
    ])();
    if (isObject(made) && this.#below(2) === 0) {
      this.#held.push(made);
    }
    return made;
  };

  #see(result: unknown): void {
    if (isObject(result) && !this.#held.includes(result)) {
      this.#held.push(result);
    }
    this.seen.push(isObject(result) ? `held ${this.#held.indexOf(result)}` : String(result));
  }

  #changeWhileIterating(collection: any, add: () => unknown): void {
    let count = 0;
    for (const each of collection.keys()) {
      this.#see(each);
      this.#pick([() => collection.delete(each), add, () => undefined])();
      count += 1;
      if (count > 6) {
        break;
      }
    }
  }

  #stepsFor(it: any): (() => unknown)[] {
    if (types.isDate(it)) {
      return [() => it.setTime(this.#below(99)), () => it.getTime()];
    }
    if (isLeaf(it)) {
      return [() => (it[0] = this.#below(99)), () => it.reverse()[0], () => it.subarray(1).fill(this.#below(9))[0]];
    }
    if (it instanceof Map || it instanceof Set) {
      return [
        () => it.delete(this.#keyOf(it)),
        () => it.has(this.#keyOf(it)),
        () => this.#below(12) === 0 && it.clear(),
        () => isDeepStrictEqual(it, it instanceof Map ? new Map() : new Set()),
        ...(it instanceof Map ? this.#mapSteps(it) : this.#setSteps(it)),
      ];
    }
    const lock = (): unknown => {
      const mayLock = this.#mayFreeze && it !== this.#held[0] && Object.keys(it).length > 0;
      return mayLock && this.#below(3) === 0 && this.#pick<any>([Object.freeze, Object.seal])(it);
    };
    return [lock, () => Object.isFrozen(it), ...(Array.isArray(it) ? this.#arraySteps(it) : this.#objectSteps(it))];
  }

  #mapSteps(it: Map<unknown, unknown>): (() => unknown)[] {
    return [
      () => it.get(this.#keyOf(it)),
      () => this.#pick([...it.values()].filter(isObject)),
      () => it.set(this.#keyOf(it), this.#value()).size,
      () => it.set(this.#key(), this.#value()).size,
      () => this.#changeWhileIterating(it, () => it.set(this.#key(), this.#value())),
      () => it.forEach((each) => void (this.#below(20) === 0 && this.#see(each))),
      () => this.#pick(this.#pick(Array.from(new Map(it))) ?? []),
    ];
  }

  #setSteps(it: any): (() => unknown)[] {
    const other = (): any => new Set(this.#held.filter(() => this.#below(2) === 0));
    const operations = ['union', 'intersection', 'difference', 'symmetricDifference'];
    return [
      () => it.add(this.#below(2) === 0 ? this.#key() : this.#value()).size,
      () => this.#changeWhileIterating(it, () => it.add(this.#value())),
      () => this.#pick([...new Set(it)].filter(isObject)),
      () => this.#pick([...it[this.#pick(operations)](other())].filter(isObject)),
      () => this.#pick([...other()[this.#pick(operations)](it)].filter(isObject)),
      () => it[this.#pick(['isSubsetOf', 'isSupersetOf', 'isDisjointFrom'])](other()),
    ];
  }

  #arraySteps(it: unknown[]): (() => unknown)[] {
    const index = (): number => this.#below(it.length + 2);
    const value = this.#value;
    return [
      () => it[index()],
      () => it.at(-index()),
      () => this.#pick([it.find(isObject), it.findLast(isObject)]),
      () => it.findIndex((item) => Object.is(item, this.#held.at(-1))),
      () => it.reduce((last, item) => (isObject(item) ? item : last), null),
      () => it.map((item, at, all) => (all[at] === item ? item : 'another item')),
      () => (it[index()] = value()),
      () => it.push(value(), value()),
      () => it.unshift(value()),
      () => it.pop(),
      () => it.shift(),
      () => it.splice(index() - 2, this.#below(3), ...Array.from({ length: this.#below(3) }, value)).at(0),
      () => it.splice(index()).length,
      () => (it.length = index()),
      () => delete it[index()],
      () => it.reverse().length,
      () => it.sort((a, b) => Number(isObject(a)) - Number(isObject(b))).length,
      () => it.fill(value(), index()).length,
      () => it.copyWithin(0, index()).length,
      () => it.indexOf(this.#any()),
      () => it.includes(this.#any()),
      () => it.filter(() => this.#below(3) > 0),
      () => [...it, ...it.slice(1)],
    ];
  }

  #objectSteps(it: any): (() => unknown)[] {
    return [
      () => it[this.#pick(Object.keys(it))],
      () => this.#pick(Object.values(it).filter(isObject)),
      () => this.#pick(Object.values(it).filter(isObject)),
      () => (it[this.#key()] = this.#value()),
      () => it !== this.#held[0] && Reflect.set(it, this.#pick(Object.keys(it)) ?? 'none', this.#value()),
      () => it !== this.#held[0] && delete it[this.#pick(Object.keys(it)) ?? 'none'],
      () => delete it[this.#key()],
      () => Object.assign(it, { [this.#key()]: this.#value() }) === it,
      () => ({ ...it }),
      () => this.#key() in it,
    ];
  }
}
