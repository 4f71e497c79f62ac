/**
 * The loops that do I/O for a group, and what each of them hears of the others:
 *
 * ```text
 *                effects
 *   Group ─────> EffectRouter ──> peers/      messages and entries to other nodes; their answers are inputs
 *     ^                       ──> apply/      committed entries into the state; responses go to their callers
 *     │ inputs                ──> snapshots/  built from the state, sent to peers, installed in place of both
 *     │                       ──> disk/       entries and votes into the log; then what they promise goes to peers
 *   Turns, Ticker, Inbound, and all of the above; watch/ looks at them once in a heartbeat interval
 * ```
 */

import type { Applier } from '../apply/applier.ts';
import { applyLoop } from '../apply/apply-loop.ts';
import type { Watchdog } from '../cluster/watchdog.ts';
import { createWatchdog } from '../cluster/watchdog.ts';
import type { InboundHandler } from '../ports/network.ts';
import { Inbound } from '../rpc/inbound.ts';
import { routeRequest } from '../rpc/request-router.ts';
import { type FoundSnapshot, Snapshots } from '../snapshot/snapshots.ts';
import { DiskLoop } from './disk-loop.ts';
import { EffectRouter } from './effect-router.ts';
import type { Host } from './host.ts';
import { PeerLoop } from './peer-loop.ts';
import { Turns } from './step-scheduler.ts';
import { Ticker } from './ticker.ts';

export interface Loops {
  readonly peers: PeerLoop;
  readonly applier: Applier;
  readonly snapshots: Snapshots;
  readonly disk: DiskLoop;
  readonly inbound: InboundHandler;
  readonly watchdog: Watchdog;
  readonly ticker: Ticker;
  readonly turns: Turns;
}

/** Each gets those that are made before it; peers and applier also call back to the snapshots. None runs yet. */
export function makeLoops(host: Host, found: FoundSnapshot): Loops {
  const { group, lookout } = host;
  const peers = new PeerLoop(host, (index) => snapshots.replaceEntry(index));
  const applier = applyLoop(host, () => snapshots);
  const snapshots: Snapshots = new Snapshots({ ...host, applier, connection: peers.connection }, found);
  const disk = new DiskLoop(host, peers, snapshots.receiver);
  const parts = { ...host, peers, applier, snapshots, disk };
  const inbound = new Inbound({ ...parts, request: (...asked) => routeRequest(parts, ...asked) });
  const watchdog = createWatchdog(host, peers, disk, snapshots.builder);
  const router = new EffectRouter(parts);
  const ticker = new Ticker(host.clock, host.timers, () => group.post({ type: 'tick' }));
  const turns = new Turns({
    ...host,
    execute: (effect) => router.execute(effect),
    onTurn: () => {
      ticker.arm(group.core.deadlineMs);
      applier.advance();
      peers.forwarder.onTurn();
      lookout.onChange();
    },
    onFailure: host.fail,
  });
  return { peers, applier, snapshots, disk, inbound, watchdog, ticker, turns };
}
