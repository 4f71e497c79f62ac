/** Changes the structure of valid requests, so that they still decode but have a shape that no correct client sends. */
import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import type { SeededRandom } from '../../../packages/testing/src/seeded-random.ts';

/** Lists of field names. Each list is chosen equally often, so the names of a short list are tried more often. */
export type FieldNames = readonly (readonly string[])[];

/** Returns the fields that the sources in these folders of `packages` declare, read, and test with `in`. */
export function fieldNamesIn(folders: readonly string[]): FieldNames {
  const source = folders
    .map((folder) => fileURLToPath(new URL(`../../../packages/${folder}`, import.meta.url)))
    .flatMap((path) => readdirSync(path, { recursive: true, withFileTypes: true }))
    .filter((entry) => entry.isFile())
    .map(({ parentPath, name }) => readFileSync(join(parentPath, name), 'utf8'))
    .join('\n');
  return [/readonly ([\w$]+)\??:/g, /\w\.([\w$]+)/g, /'([\w$]+)' in /g]
    .map((pattern) => [...new Set([...source.matchAll(pattern)].flatMap(([, name]) => name ?? []))].sort())
    .filter((names) => names.length > 0);
}

const UNEXPECTED_VALUES: readonly unknown[] = [
  ...[undefined, null, true, false, '', 'constructor', '__proto__', '\0', '\ud800', 'x'.repeat(3000)],
  ...[0, -0, 1, -1, 0.5, 2 ** 32, Number.MAX_SAFE_INTEGER, Number.MAX_VALUE, Number.NaN, Number.POSITIVE_INFINITY],
  ...[0n, -1n, 2n ** 63n - 1n, 2n ** 64n],
  ...[new Uint8Array(0), Uint8Array.of(0), new Uint8Array(960).fill(255), new Uint16Array(1), new ArrayBuffer(1)],
  ...[[], {}, { length: 3 }, { toString: 1 }, { byteLength: 1 }, new Map([[1, 2]]), new Set([1]), new Date(0)],
];

/** The codec accepts requests with up to 256 levels. */
const DEPTHS = [1, 1, 1, 2, 60, 125, 250, 253, 254, 255];

const PARTS_MAX = 200;

/** A position in a request: `parent[name]`. */
interface Slot {
  readonly parent: Record<string, unknown>;
  readonly name: string;
}

export class RequestMutator {
  readonly #random: SeededRandom;
  readonly #names: FieldNames;
  /** The latest parts of valid requests, which serve as new values. */
  #parts: readonly unknown[] = [];

  constructor(random: SeededRandom, names: FieldNames) {
    this.#random = random;
    this.#names = names;
  }

  /** Returns a copy of a request with up to three mutations. Some copies stay valid, so that the state keeps changing. */
  mutate(request: unknown): unknown {
    this.#parts = [...this.#parts, ...slotsOf({ request }).map(valueAt)].slice(-PARTS_MAX);
    const root = { request: structuredClone(request) };
    for (let count = this.#random.pick([0, 0, 1, 1, 1, 1, 2, 3]); count > 0 && 'request' in root; count -= 1) {
      this.#mutateOnce(slotsOf(root));
    }
    return root.request;
  }

  /** Returns a value for a field of `parent`. Objects that resemble `parent` reach code that walks a request recursively. */
  #newValue(parent: object): unknown {
    const similar = this.#parts.filter(
      (part) => isPlainObject(part) && Object.keys(part).filter((name) => name in parent).length > 1,
    );
    const values = this.#random.pick([UNEXPECTED_VALUES, this.#parts, [this.#random.shuffle(similar).slice(0, 5)]]);
    // `pick` cannot return `undefined`.
    return structuredClone(values[this.#random.below(values.length)]);
  }

  #mutateOnce(slots: readonly Slot[]): void {
    const random = this.#random;
    const { parent, name } = random.pick(slots);
    const objects = slots.map(valueAt).filter(isPlainObject);
    const arrays = slots.map(valueAt).filter(Array.isArray);
    const mutation = random.weighted({
      add: objects.length > 0 ? 5 : 0,
      hole: arrays.length > 0 ? 3 : 0,
      repeat: arrays.length > 0 ? 1 : 0,
      remove: 1,
      replace: 4,
      nest: 1,
    });
    switch (mutation) {
      case 'add': {
        const added = random.pick(random.pick(this.#names));
        for (const object of random.chance(0.5) ? objects : [random.pick(objects)]) {
          object[added] = this.#newValue(object);
        }
        break;
      }
      case 'hole':
        random.pick(arrays).length += 1;
        break;
      case 'repeat': {
        const array = random.pick(arrays);
        array.push(...array);
        break;
      }
      case 'remove':
        delete parent[name];
        break;
      case 'replace':
        parent[name] = this.#newValue(parent);
        break;
      case 'nest':
        for (let depth = random.pick(DEPTHS); depth > 0; depth -= 1) {
          parent[name] = Array.isArray(parent) ? [parent[name]] : { [name]: parent[name] };
        }
    }
  }
}

/** Returns all strings and byte arrays in a value, as text. */
export function textsIn(value: unknown): readonly string[] {
  return slotsOf({ value })
    .map(valueAt)
    .map((each) => (each instanceof Uint8Array ? Buffer.from(each).toString('latin1') : each))
    .filter((each) => typeof each === 'string');
}

function slotsOf(value: unknown): readonly Slot[] {
  if (!isPlainObject(value) && !Array.isArray(value)) {
    return [];
  }
  return Object.entries(value).flatMap(([name, member]) => [{ parent: Object(value), name }, ...slotsOf(member)]);
}

function valueAt({ parent, name }: Slot): unknown {
  return parent[name];
}

function isPlainObject(value: unknown): value is Record<string, unknown> {
  return typeof value === 'object' && value !== null && Object.getPrototypeOf(value) === Object.prototype;
}
