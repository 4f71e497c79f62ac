/** Network faults: partitions, delay, packet loss and hostile traffic. */

import { once } from 'node:events';
import { join } from 'node:path';
import type { Member } from '../cluster/cluster.ts';
import { type Link, type LinkCondition, linksAmong, linksBetween, linksFrom } from '../network/link.ts';
import type { PlannedFault } from './fault.ts';
import { type FaultContext, inOrder, type Nemesis, names } from './nemesis.ts';

interface Cut {
  readonly what: string;
  readonly links: readonly Link[];
}

export const partition: Nemesis = async (fault, { cluster, network }) => {
  const isLeaderFirst = ['leader', 'deaf', 'mute', 'unplugged'].includes(fault.variant) || fault.strength < 0.5;
  const members = await inOrder(cluster, fault, isLeaderFirst);
  const [first] = members;
  if (first === undefined) {
    return null;
  }
  if (fault.variant === 'unplugged') {
    const end = await network.unplug(first.slot);
    return { what: `unplug ${names([first])}`, end };
  }
  const { what, links } = cutOf(fault.variant, members);
  return { what, end: await network.impair(links, { isCut: true }) };
};

/** Returns the links to cut. Variants that single out one node use the first member. */
export function cutOf(variant: string, members: readonly Member[]): Cut {
  const slots = members.map(({ slot }) => slot);
  const [first = 0, ...others] = slots;
  const names1 = names(members.slice(0, 1));
  switch (variant) {
    case 'leader':
      return { what: `isolate ${names1}`, links: linksBetween([first], others) };
    case 'deaf':
      return { what: `drop peer traffic to ${names1}`, links: linksFrom(others, [first]) };
    case 'mute':
      return { what: `drop peer traffic from ${names1}`, links: linksFrom([first], others) };
    case 'bridge':
      return bridge(members);
    case 'ring':
      return ring(members);
    default: {
      const size = Math.ceil(slots.length / 2);
      const [some, rest] = [slots.slice(0, size), slots.slice(size)];
      return {
        what: `partition ${names(members.slice(0, size))} from ${names(members.slice(size))}`,
        links: linksBetween(some, rest),
      };
    }
  }
}

/** Two halves that cannot reach each other, and one node that reaches both. */
function bridge(members: readonly Member[]): Cut {
  const slots = members.map(({ slot }) => slot);
  const [, ...others] = slots;
  const size = Math.ceil(others.length / 2);
  return {
    what: `partition into halves, bridged by ${names(members.slice(0, 1))}`,
    links: linksBetween(others.slice(0, size), others.slice(size)),
  };
}

/** Each node reaches only its two neighbours. With five nodes, no two nodes see the same majority. */
function ring(members: readonly Member[]): Cut {
  const slots = members.map(({ slot }) => slot);
  const positionOf = new Map(slots.map((slot, position) => [slot, position]));
  const isNear = ({ from, to }: Link): boolean => {
    const distance = Math.abs((positionOf.get(from) ?? 0) - (positionOf.get(to) ?? 0));
    return Math.min(distance, slots.length - distance) <= 1;
  };
  return {
    what: `partition ${names(members)} into a ring`,
    links: linksAmong(slots).filter((link) => !isNear(link)),
  };
}

export const delay: Nemesis = (fault, context) => {
  const delayMs = Math.round(10 + 140 * fault.strength ** 2);
  return impairSome(fault, context, {
    what: `delay of ${delayMs} to ${2 * delayMs} ms`,
    condition: { delayMs, jitterMs: delayMs },
  });
};

export const loss: Nemesis = (fault, context) => {
  const perMinute = Math.round(10 + 110 * fault.strength);
  return impairSome(fault, context, {
    what: `${perMinute} stalls and ${Math.round(perMinute / 4)} resets per minute`,
    condition: { stallsPerMinute: perMinute, resetsPerMinute: Math.round(perMinute / 4) },
  });
};

interface Impairment {
  readonly what: string;
  readonly condition: Partial<LinkCondition>;
}

async function impairSome(
  fault: PlannedFault,
  { cluster, network }: FaultContext,
  { what, condition }: Impairment,
): ReturnType<Nemesis> {
  const members = await inOrder(cluster, fault, fault.variant === 'leader');
  const slots = members.map(({ slot }) => slot);
  const all = linksAmong(slots);
  switch (fault.variant) {
    case 'leader':
      return {
        what: `${what} on the links of ${names(members.slice(0, 1))}`,
        end: await network.impair(linksBetween(slots.slice(0, 1), slots), condition),
      };
    case 'some': {
      const chosen = new Set(slots.slice(0, Math.ceil(slots.length / 2)));
      const links = all.filter(({ from, to }) => chosen.has(from) !== chosen.has(to));
      return { what: `${what} between some nodes`, end: await network.impair(links, condition) };
    }
    default:
      return { what: `${what} between all nodes`, end: await network.impair(all, condition) };
  }
}

/** Sends mutated peer messages from a non-member. It claims no nodes, so other nemeses can run against them. */
export const hostile: Nemesis = async (fault, { cluster, network, launcher, logDirectory, run }) => {
  const members = await inOrder(cluster, fault, true);
  const victims = fault.variant === 'leader' ? members.slice(0, 1) : members;
  const child = launcher.launch({
    module: 'nemesis/hostile-process.ts',
    args: [String(fault.atMs), run, ...victims.map((victim) => cluster.addressOf(victim))],
    namespace: network.clientNamespace,
    logFile: join(logDirectory, 'hostile.log'),
  });
  const ended = once(child, 'exit').then(() => {
    throw new Error('the attacker process exited during startup: see hostile.log');
  });
  await Promise.race([once(child, 'message'), ended]);
  ended.catch(() => undefined);
  return {
    what: `send hostile frames to ${names(victims)}`,
    end: async () => {
      child.kill('SIGKILL');
    },
  };
};
