/** Draws a fault schedule from a seed. The seed selects the kinds of faults, and the frequency and severity of each. */

import type { SeededRandom } from '../../../packages/testing/src/seeded-random.ts';
import { CLAIMS } from '../cluster/non-member.ts';
import { type SimSettings, timeUnitMs } from '../settings.ts';
import {
  DESTRUCTIVE_KINDS,
  FAULT_KINDS,
  type FaultAction,
  type FaultItem,
  type FaultKind,
  HOSTILE_ACTS,
  type LinkSelection,
  type Target,
} from './fault-item.ts';

export interface DrawOptions {
  readonly settings: SimSettings;
  readonly durationMs: number;
  readonly kinds: readonly FaultKind[];
  /** Scales the frequency of faults. The default is 1. */
  readonly intensity: number;
}

/** The expected number of faults of each kind per 100 election timeouts, in a run that includes the kind. */
const RATES: Readonly<Record<FaultKind, number>> = {
  loss: 12.5,
  delay: 12.5,
  duplicate: 12.5,
  reorder: 12.5,
  partition: 20,
  'one-way': 12.5,
  partial: 15,
  flap: 7.5,
  crash: 30,
  restart: 7.5,
  stall: 25,
  'slow-apply': 10,
  clock: 12.5,
  'disk-slow': 20,
  'disk-full': 5,
  'disk-fail': 7.5,
  'bit-flip': 3.75,
  'disk-loss': 3.75,
  membership: 30,
  transfer: 15,
  elect: 7.5,
  snapshot: 20,
  impatience: 10,
  'wrong-state': 2.5,
  'non-member': 10,
  move: 5,
  'disk-low': 7.5,
  hostile: 15,
  overload: 1.5,
  'tail-loss': 15,
  rollback: 15,
};

/** The possible fractions of all kinds that a run includes. */
const KIND_SHARES = [0.15, 0.3, 0.6, 0.9];

/** The share of seeds whose only fault is an overload. */
const ONLY_OVERLOAD_SHARE = 0.03;

export function drawSchedule(random: SeededRandom, options: DrawOptions): readonly FaultItem[] {
  const { settings, durationMs, intensity } = options;
  const possible = options.kinds.filter((kind) => settings.nodes >= 3 || !DESTRUCTIVE_KINDS.has(kind));
  const kinds = drawKinds(random, possible);
  const unitMs = timeUnitMs(settings);
  const drawn: { atMs: number; action: FaultAction }[] = [];
  for (const kind of kinds) {
    const ofKind = random.fork(kind);
    const emphasis = ofKind.pick([0.3, 1, 1, 3]);
    const count = (RATES[kind] * emphasis * intensity * durationMs) / (100 * unitMs);
    for (let left = count; left > 0; left -= 1) {
      if (left < 1 && !ofKind.chance(left)) {
        break;
      }
      const atMs = ofKind.between(0, durationMs);
      drawn.push({ atMs, action: drawAction(kind, new ActionSampler(ofKind, settings, unitMs)) });
    }
  }
  drawn.sort((a, b) => a.atMs - b.atMs);
  return drawn.map((item, position) => ({ id: position + 1, ...item }));
}

/** A short list of kinds was requested explicitly, and is used whole. From a long list, this draws a subset. */
function drawKinds(random: SeededRandom, possible: readonly FaultKind[]): readonly FaultKind[] {
  if (possible.length < FAULT_KINDS.length / 2) {
    return possible;
  }
  // What an overload may cost is checked only in a run without other faults.
  if (possible.includes('overload') && random.fork('only overload').chance(ONLY_OVERLOAD_SHARE)) {
    return ['overload'];
  }
  return random.subset(possible, random.pick(KIND_SHARES));
}

/** Draws the parameters that many actions share. */
class ActionSampler {
  readonly random: SeededRandom;
  readonly unitMs: number;
  readonly #nodes: number;

  constructor(random: SeededRandom, settings: SimSettings, unitMs: number) {
    this.random = random;
    this.unitMs = unitMs;
    this.#nodes = settings.nodes;
  }

  /** Draws a duration: usually short, sometimes several election timeouts. */
  forMs(): number {
    const { random } = this;
    return random.between(0, this.unitMs * random.pick([0.3, 1, 1, 2, 5, 10]));
  }

  /** Draws a target. The leader is the most likely, because its faults affect every node. */
  target(): Target {
    const { random } = this;
    return random.chance(0.45) ? 'leader' : random.pick<Target>(['follower', 'any', 1 + random.below(this.#nodes)]);
  }

  targets(): readonly Target[] {
    const { random } = this;
    const ids = Array.from({ length: this.#nodes }, (_, position) => position + 1);
    return random.chance(0.5) ? [this.target()] : random.subset(ids, 0.5);
  }

  links(): LinkSelection {
    const { random } = this;
    const type = random.pick(['all', 'all', 'from', 'to', 'both', 'between'] as const);
    if (type === 'all') {
      return { type };
    }
    if (type === 'between') {
      return { type, a: this.target(), b: random.pick<Target>(['follower', 'any']) };
    }
    return { type, targets: this.targets() };
  }
}

function drawAction(kind: FaultKind, sampler: ActionSampler): FaultAction {
  const { random, unitMs } = sampler;
  const forMs = sampler.forMs();
  switch (kind) {
    case 'loss':
      return {
        type: 'link',
        links: sampler.links(),
        condition: { lossRate: random.pick([0.05, 0.2, 0.5, 0.9]) },
        forMs,
      };
    case 'delay': {
      const delayMaxMs = random.between(0, unitMs * random.pick([0.1, 0.5, 1, 3]));
      return {
        type: 'link',
        links: sampler.links(),
        condition: { delayMinMs: delayMaxMs * random.next(), delayMaxMs },
        forMs,
      };
    }
    case 'duplicate':
      return { type: 'link', links: sampler.links(), condition: { duplicateRate: random.pick([0.1, 0.5, 1]) }, forMs };
    case 'reorder': {
      const condition = { reorderRate: random.pick([0.1, 0.5, 1]), delayMaxMs: random.between(0, unitMs * 0.2) };
      return { type: 'link', links: sampler.links(), condition, forMs };
    }
    case 'partition':
    case 'one-way':
      return { type: 'partition', side: sampler.targets(), isOneWay: kind === 'one-way', forMs };
    case 'partial':
      return {
        type: 'link',
        links: { type: 'between', a: sampler.target(), b: 'any' },
        condition: { isCut: true },
        forMs,
      };
    case 'flap':
      return {
        type: 'flap',
        links: sampler.links(),
        periodMs: random.between(unitMs * 0.05, unitMs * 2),
        forMs: forMs * 3,
      };
    case 'overload':
      return {
        type: 'overload',
        msPerMessage: unitMs * random.pick([0, 0.0005]),
        msPerApply: unitMs * 0.02,
        times: random.pick([2, 5]),
        forMs: 4 * unitMs,
      };
    case 'move':
      return { type: 'move', targets: sampler.targets(), downMs: forMs };
    case 'disk-low':
      return { type: 'disk-low', targets: [...sampler.targets(), ...sampler.targets()], forMs };
    case 'impatience':
      return { type: 'impatience', rate: random.pick([0.1, 0.5, 1]), forMs };
    default:
      return drawNodeAction(kind, sampler);
  }
}

type NodeKind = Exclude<
  FaultKind,
  | 'loss'
  | 'delay'
  | 'duplicate'
  | 'reorder'
  | 'partition'
  | 'one-way'
  | 'partial'
  | 'flap'
  | 'impatience'
  | 'move'
  | 'disk-low'
  | 'overload'
>;

function drawNodeAction(kind: NodeKind, sampler: ActionSampler): FaultAction {
  const { random, unitMs } = sampler;
  const target = sampler.target();
  const forMs = sampler.forMs();
  const lateMs = random.chance(0.3) ? random.between(0, unitMs * random.pick([1, 3])) : 0;
  switch (kind) {
    case 'crash':
      return {
        type: 'crash',
        target,
        afterCalls: random.pick([0, 0, random.below(10), random.below(200)]),
        downMs: forMs,
        lateMs,
      };
    case 'restart':
      return { type: 'restart', target, downMs: random.between(0, unitMs) };
    case 'stall':
      return { type: 'stall', target, forMs };
    case 'slow-apply':
      return {
        type: 'slow-apply',
        target,
        msPerEntry: random.between(0, unitMs * 0.1),
        isBlocking: random.chance(0.5),
        forMs,
      };
    case 'clock':
      if (random.chance(0.5)) {
        return { type: 'clock-jump', target, byMs: random.between(-1, 1) * random.pick([100, 10_000, 1e8]) };
      }
      return { type: 'clock-rate', target, rate: random.between(0.96, 1.04) };
    case 'disk-slow':
      return { type: 'disk-slow', target, extraMs: random.between(0, unitMs * random.pick([0.1, 0.5, 2])), forMs };
    case 'tail-loss':
      return { type: 'tail-loss', target, fault: random.pick(['flip', 'zero', 'drop']), downMs: forMs };
    case 'rollback':
      return { type: 'rollback', target: 'follower', forMs };
    case 'disk-full':
      return { type: 'disk-full', target, forMs };
    case 'disk-fail':
      return { type: 'disk-fail', target, operation: random.pick(['write', 'sync', 'read']), after: random.below(50) };
    case 'bit-flip':
      return { type: 'bit-flip', target, downMs: forMs };
    case 'disk-loss':
      return { type: 'disk-loss', target, downMs: forMs, lateMs };
    case 'wrong-state':
      return { type: 'wrong-state', target };
    case 'non-member': {
      const claim = random.pick(CLAIMS);
      return { type: 'non-member', target, claim, ahead: random.pick([0, 0, 1, 1, 2 ** 33, Number.MAX_SAFE_INTEGER]) };
    }
    case 'hostile':
      return { type: 'hostile', target, act: random.pick(HOSTILE_ACTS), count: random.pick([1, 3, 10, 10, 300]) };
    case 'transfer':
      return { type: 'transfer', to: random.pick<Target | null>([null, null, 'follower', 'any']) };
    case 'elect':
      return { type: 'elect', target: random.pick<Target>(['follower', 'any']) };
    case 'snapshot':
      return {
        type: random.pick(['snapshot', 'snapshot', 'purge'] as const),
        target: random.pick<Target>(['leader', 'follower', 'any']),
      };
    case 'membership':
      return drawMembershipAction(random, target);
  }
}

function drawMembershipAction(random: SeededRandom, target: Target): FaultAction {
  switch (random.pick(['add', 'add', 'promote', 'demote', 'remove', 'remove', 'add-again', 'replace'] as const)) {
    case 'add':
      return { type: 'add-node', isVoter: random.chance(0.7) };
    case 'promote':
      return { type: 'promote' };
    case 'demote':
      return { type: 'demote', target };
    case 'remove':
      return { type: 'remove', target };
    case 'add-again':
      return { type: 'add-again' };
    case 'replace':
      return { type: 'replace', target };
  }
}
