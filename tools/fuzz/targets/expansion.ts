/** Checks that a request which a node accepts from a client stands for work in proportion to its bytes, by counting. */
import { types } from 'node:util';
import { SerializationError } from '../../../packages/consensus/src/base/errors.ts';
import { checkExpansion, FREE_HOLES, REPETITIONS_MAX } from '../../../packages/consensus/src/data/check-expansion.ts';
import { msgpackCodec } from '../../../packages/consensus/src/data/msgpack-codec.ts';
import type { SeededRandom } from '../../../packages/testing/src/seeded-random.ts';
import { mutateBytes } from '../mutate-bytes.ts';
import { Finding, type FrameOutcome } from '../run/target.ts';

const codec = msgpackCodec<unknown, unknown>();

const PRIMITIVES = [
  null,
  true,
  false,
  -1,
  7,
  300,
  0.5,
  2n ** 70n,
  '\ud800',
  ...[1, 40, 300].map((length) => 'x'.repeat(length)),
];

const OBJECTS: readonly ((members: readonly unknown[]) => object)[] = [
  (members) => [...members],
  (members) => new Set(members),
  (members) => new Map(members.entries()),
  (members) => ({ ...members }),
  (members) => Object.assign(Object.create(null), members),
  ({ length }) => new Date(length),
  ({ length }) => new Uint8Array(length ** 2),
  ({ length }) => new Float64Array(length),
];

/** The recorded requests have neither holes nor references. If `isPlain`, neither has the result. */
function generate(random: SeededRandom, isPlain: boolean): unknown {
  const objects: unknown[] = [];
  const earlier = (): unknown => (isPlain ? objects.pop() : objects.at(-random.integer(1, 3)));
  for (let left = random.integer(1, 20); left > 0; left -= 1) {
    const length = random.pick([0, 2, 4, 17]);
    const members = Array.from({ length }, () => (random.chance(0.7) ? earlier() : random.pick(PRIMITIVES)));
    const hasHoles = !isPlain && random.chance(0.05);
    members.length += hasHoles ? 2 ** random.below(18) : 0;
    objects.push(hasHoles ? members : random.pick(OBJECTS)(members));
  }
  return objects;
}

/** Counts the members, holes, characters and bytes that code meets which ignores sharing. Stops above `stepsMax`. */
function countSteps(request: unknown, stepsMax: number): number {
  const pending = [request];
  let steps = 0;
  while (pending.length > 0 && steps <= stepsMax) {
    const value = pending.pop();
    if (typeof value === 'string') {
      steps += value.length;
    } else if (ArrayBuffer.isView(value) || types.isArrayBuffer(value)) {
      steps += value.byteLength;
    } else if (typeof value === 'object' && value !== null) {
      const members = membersOf(value);
      steps += Array.isArray(value) ? value.length : members.length;
      pending.push(...members);
    }
  }
  return steps;
}

function membersOf(container: object): readonly unknown[] {
  if (types.isMap(container)) {
    return [...container.keys(), ...container.values()];
  }
  return types.isSet(container) ? [...container] : Object.values(container);
}

/** @param check Replaced by the test of this oracle. */
export function tryExpansion(random: SeededRandom, check: typeof checkExpansion = checkExpansion): FrameOutcome {
  const [isPlain, isMutated] = [random.chance(0.3), random.chance(0.5)];
  const valid = codec.encodeRequest(generate(random, isPlain));
  const bytes = isMutated ? mutateBytes(valid, random, valid) : valid;
  let request: unknown;
  try {
    check(bytes);
    request = codec.decodeRequest(bytes);
  } catch (error) {
    if (!(error instanceof SerializationError) || (isPlain && !isMutated)) {
      throw new Finding(`client request: rejected with ${String(error)}`, bytes, error);
    }
    return 'rejected';
  }
  // Each byte may stand for itself, for a hole, and for its repetitions.
  const stepsMax = (2 + REPETITIONS_MAX) * bytes.byteLength + FREE_HOLES;
  if (countSteps(request, stepsMax) > stepsMax) {
    throw new Finding(`client request: accepted, but takes more than ${stepsMax} steps`, bytes);
  }
  return 'accepted';
}
