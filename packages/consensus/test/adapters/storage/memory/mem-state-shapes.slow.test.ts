import assert from 'node:assert/strict';
import { test } from 'node:test';
import { SeededRandom } from '../../../../../testing/src/seeded-random.ts';
import { collect, type Options, open, put, restore } from './mem-state-support.ts';

type Container = Map<unknown, unknown> | Set<unknown> | unknown[] | Record<string, unknown>;

/** Container counts around the limits for inline encoding and for guarding a Map. */
const COUNTS = [3, 64, 66, 1000];

/** For each shape, the index of the parent of the container at index `at`. */
const SHAPES: Readonly<Record<string, (at: number, random: SeededRandom) => number>> = {
  chain: (at) => at - 1,
  star: () => 0,
  tree: (at, random) => random.below(at),
};

function add(container: Container, value: unknown, key: unknown): void {
  if (container instanceof Map) {
    container.set(key, value);
  } else if (container instanceof Set) {
    container.add(value);
  } else if (Array.isArray(container)) {
    container.push(value);
  } else {
    container[`field ${Object.keys(container).length}`] = value;
  }
}

/** Builds containers that are all reachable from the first, with some cycles and some used as keys. */
function containersOf(count: number, parentOf: (at: number) => number, random: SeededRandom): Container[] {
  const all = Array.from({ length: count }, () => random.pick<Container>([new Map(), new Set(), [], {}]));
  for (const [at, container] of all.entries()) {
    add(at === 0 ? [] : (all[parentOf(at)] ?? []), container, at);
  }
  for (let link = 0; link < 3; link += 1) {
    // Link only backwards, because a forward shortcut would make a chain shallow.
    const earlier = all.slice(0, random.integer(1, count));
    add(earlier.at(-1) ?? [], random.pick(earlier), random.pick(earlier));
  }
  return all;
}

function membersOf(value: object): unknown[] {
  if (value instanceof Map || value instanceof Set) {
    return [...value.entries()].flat();
  }
  return value instanceof Date ? [value.getTime()] : Object.entries(value).flat();
}

/** Lists every object once, with its members. Members that are objects appear as numbers. */
function describeObjects(state: object): { readonly ids: Map<object, number>; readonly lines: string[] } {
  const [ids, lines] = [new Map([[state, 0]]), [] as string[]];
  for (const value of ids.keys()) {
    const members = membersOf(value).map((member) => {
      if (typeof member !== 'object' || member === null) {
        return member;
      }
      ids.set(member, ids.get(member) ?? ids.size);
      return `#${ids.get(member)}`;
    });
    lines.push(`${value.constructor.name} ${members.join()}`);
  }
  return { ids, lines };
}

function changeAll(state: object): null {
  for (const value of describeObjects(state).ids.keys()) {
    if (value instanceof Date || value instanceof Uint8Array) {
      value instanceof Date ? value.setTime(1) : value.fill(1);
    } else {
      // Safe: all other objects in the state are containers.
      add(value as Container, 'late', 'late');
    }
  }
  return null;
}

async function checkSnapshot(options: Options<object>, what: string): Promise<void> {
  const [machine, copy] = [await open(options), await open(options)];
  const before = describeObjects(machine.state).lines;
  const checksum = machine.machine.checksum?.();
  const taking = machine.snapshot();
  const applied = machine.apply([put(1, null, null)]);
  const snapshot = await taking;
  await restore(copy, snapshot, await collect(snapshot));
  assert.deepEqual(await applied, [null]);
  assert.deepEqual(describeObjects(copy.state).lines, before, what);
  assert.ok(checksum);
  assert.deepEqual(await copy.machine.checksum?.(), await checksum, what);
}

for (const [shape, parentOf] of Object.entries(SHAPES)) {
  test(`a snapshot of a ${shape} of containers excludes a concurrent apply that modifies them all`, async () => {
    for (const count of COUNTS) {
      for (const seed of [0, 1, 2]) {
        const initialState = (): object => {
          const random = new SeededRandom(`${count} ${seed}`);
          const all = containersOf(count, (at) => parentOf(at, random), random);
          add(random.pick(all), [0, new Date(0), new Uint8Array(2)][seed % 3], 'leaf');
          return all[0] ?? {};
        };
        await checkSnapshot({ initialState, apply: changeAll }, `${count} containers, seed ${seed}`);
      }
    }
  });
}
