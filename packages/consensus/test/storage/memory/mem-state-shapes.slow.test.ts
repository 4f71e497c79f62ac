import assert from 'node:assert/strict';
import { test } from 'node:test';
import { SeededRandom } from '../../../../testing/src/seeded-random.ts';
import { collect, type Options, open, put, restore, take } from './mem-state-support.ts';

type Container = Map<unknown, unknown> | Set<unknown> | unknown[] | Record<string, unknown>;

/** Container counts around the limits for inline encoding and for copying. */
const COUNTS = [3, 64, 66, 999, 1000, 1001, 1002];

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

/** Lists every object once, with its level and its members. Members that are objects appear as numbers. */
function describeObjects(state: object): { readonly levels: Map<object, number>; readonly lines: string[] } {
  const [levels, ids, lines] = [new Map([[state, 1]]), new Map([[state, 0]]), [] as string[]];
  for (const [value, level] of levels) {
    const members = membersOf(value).map((member) => {
      if (typeof member !== 'object' || member === null) {
        return member;
      }
      levels.set(member, levels.get(member) ?? level + 1);
      ids.set(member, ids.get(member) ?? ids.size);
      return `#${ids.get(member)}`;
    });
    lines.push(`${value.constructor.name} ${members.join()}`);
  }
  return { levels, lines };
}

/** Modifies everything that `mutableLevels` allows. */
function changeAll(state: object, mutableLevels: number | undefined): null {
  for (const [value, level] of describeObjects(state).levels) {
    if (value instanceof Date || value instanceof Uint8Array) {
      if (mutableLevels === undefined) {
        value instanceof Date ? value.setTime(1) : value.fill(1);
      }
    } else if (level <= (mutableLevels ?? level)) {
      // Safe: all other objects in the state are containers.
      add(value as Container, 'late', 'late');
    }
  }
  return null;
}

async function checkSnapshot(options: Options<object>, what: string): Promise<void> {
  const [machine, copy] = [await open(options), await open(options)];
  const before = describeObjects(machine.state).lines;
  const taking = machine.snapshot();
  const applied = machine.apply([put(1, null, null)]);
  const snapshot = await taking;
  await restore(copy, snapshot, await collect(snapshot));
  assert.deepEqual(await applied, [null]);
  assert.deepEqual(describeObjects(copy.state).lines, before, what);
  const checksum = snapshot.checksum?.();
  assert.ok(checksum);
  assert.deepEqual((await take(copy)).snapshot.checksum?.(), checksum, what);
}

for (const [shape, parentOf] of Object.entries(SHAPES)) {
  test(`a snapshot of a ${shape} of containers excludes a concurrent apply that modifies them all`, async () => {
    for (const count of COUNTS) {
      for (const [seed, mutableLevels] of [undefined, undefined, undefined, 1, 3].entries()) {
        const initialState = (): object => {
          const random = new SeededRandom(`${count} ${seed}`);
          const all = containersOf(count, (at) => parentOf(at, random), random);
          add(random.pick(all), [0, new Date(0), new Uint8Array(2)][seed % 3], 'leaf');
          return all[0] ?? {};
        };
        const apply = (state: object): null => changeAll(state, mutableLevels);
        const options = { initialState, apply, ...(mutableLevels !== undefined && { mutableLevels }) };
        await checkSnapshot(options, `${count} containers, seed ${seed}`);
      }
    }
  });
}
