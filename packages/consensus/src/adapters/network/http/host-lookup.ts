/**
 * Resolves host names with the system's resolver, and uses the last result while a lookup is slow.
 *
 * Node.js runs only two lookups at a time per process, and cannot cancel one. An unresponsive DNS server blocks a
 * lookup for up to a minute, so the application's lookups of other domains can delay ours. Concurrent callers share one
 * lookup, so that reconnection attempts do not delay the application's lookups in turn.
 */

import { ADDRCONFIG, type LookupAddress, lookup } from 'node:dns';
import { isIP, type LookupFunction } from 'node:net';
import type { TimerHandle, Timers } from '../../../base/ports/clock.ts';
import type { Logger } from '../../../base/ports/telemetry.ts';
import { withoutCaller } from '../../../base/system/async-context.ts';
import { backgroundTimers } from '../../../base/system/system-ports.ts';
import { parseAddress } from './peer-address.ts';

/** A lookup is slow after this time. That is enough for a local resolver, and short compared with an election. */
const SLOW_LOOKUP_MS = 50;

/**
 * How often a host name that was passed to `followHost` is resolved again. Raft followers do not connect to each other,
 * so without a refresh they would not notice a changed address until a failover.
 */
const REFRESH_INTERVAL_MS = 15_000;

/** The maximum number of cached host names. Beyond it, the least recently used name without a listener is forgotten. */
const HOSTS_MAX = 1000;

/** The options that `net.connect` uses. */
const LOOKUP_OPTIONS = { all: true, hints: process.platform === 'win32' ? 0 : ADDRCONFIG } as const;

type Waiter = (error: Error | null, addresses: LookupAddress[]) => void;

interface Lookup {
  readonly waiters: Set<Waiter>;
  isSlow: boolean;
  /** The number of refreshes that have become due during the lookup. */
  missedRefreshes: number;
}

interface Host {
  /** The addresses from the last successful lookup. Empty until a lookup has succeeded. */
  addresses: LookupAddress[];
  inFlight: Lookup | null;
  readonly listeners: Set<() => void>;
  /** The timer of the next background lookup. It is set only while the host has listeners. */
  refreshTimer: TimerHandle | null;
}

interface FollowOptions {
  readonly timers?: Timers;
  readonly logger?: Pick<Logger, 'warn'> | undefined;
}

const hosts = new Map<string, Host>();

/**
 * The names that are due for a lookup in the background. Node.js allows two concurrent lookups. These names are
 * resolved one at a time, which leaves one lookup for the application.
 */
const refreshQueue = new Map<string, Host>();

/**
 * Keeps the host of `address` resolved in the background. Calls `onChange` whenever a refresh or a slow lookup finds a
 * new address, because connections may have tried the old one meanwhile. Returns a function that stops following the
 * host. `logger` is told of a lookup that lasts from one refresh to the next.
 */
export function followHost(
  address: string,
  onChange: () => void,
  { timers = backgroundTimers, logger }: FollowOptions = {},
): () => void {
  const name = parseAddress(address)?.host;
  if (name === undefined || isIP(name) !== 0) {
    return () => undefined;
  }
  const host = hostNamed(name);
  host.listeners.add(onChange);
  if (host.addresses.length === 0 && host.inFlight === null) {
    queueRefresh(name, host);
  }
  const schedule = (): TimerHandle =>
    timers.setTimer(REFRESH_INTERVAL_MS, () => {
      host.refreshTimer = schedule();
      if (host.inFlight !== null) {
        host.inFlight.missedRefreshes += 1;
      }
      if (host.inFlight?.missedRefreshes === 2) {
        const problem = `the lookup of ${name} has taken more than ${REFRESH_INTERVAL_MS} ms`;
        logger?.warn(
          {},
          `${problem}; until it ends, other host names may be resolved only when a connection needs them`,
        );
      }
      queueRefresh(name, host);
    });
  host.refreshTimer ??= withoutCaller(schedule);
  return () => {
    host.listeners.delete(onChange);
    if (host.listeners.size === 0) {
      host.refreshTimer?.cancel();
      host.refreshTimer = null;
    }
  };
}

function queueRefresh(name: string, host: Host): void {
  const isIdle = refreshQueue.size === 0;
  refreshQueue.set(name, host);
  if (isIdle) {
    refreshNext();
  }
}

/**
 * Starts the next queued lookup. If the lookup fails, the last result is kept and the error is ignored. A connection
 * that needs the name makes its own lookup, and reports any error.
 */
function refreshNext(): void {
  for (const [name, host] of refreshQueue) {
    if (host.listeners.size > 0 && host.inFlight === null) {
      const started = startLookup(name, host, { isRefresh: host.addresses.length > 0 });
      started.waiters.add(() => {
        refreshQueue.delete(name);
        refreshNext();
      });
      return;
    }
    refreshQueue.delete(name);
  }
}

/** Returns a `lookup` function for `net.connect`. */
export function lookupWith(timers: Timers): LookupFunction {
  return (name, { all }, callback) => {
    const host = hostNamed(name);
    const inFlight = host.inFlight ?? startLookup(name, host);
    const waiter: Waiter = (error, addresses) => {
      timer?.cancel();
      inFlight.waiters.delete(waiter);
      const first = addresses[0];
      const result = all === true ? addresses : (first?.address ?? '');
      callback(error, result, first?.family);
    };
    const useLastResult = (): void => {
      inFlight.isSlow = true;
      waiter(null, host.addresses);
    };
    const hasResult = host.addresses.length > 0;
    const waitMs = inFlight.isSlow ? 0 : SLOW_LOOKUP_MS;
    const timer = hasResult ? timers.setTimer(waitMs, useLastResult) : null;
    inFlight.waiters.add(waiter);
  };
}

function hostNamed(name: string): Host {
  const host = hosts.get(name) ?? { addresses: [], inFlight: null, listeners: new Set(), refreshTimer: null };
  hosts.delete(name);
  for (const [oldest, { listeners }] of hosts) {
    if (hosts.size < HOSTS_MAX) {
      break;
    }
    if (listeners.size === 0) {
      hosts.delete(oldest);
    }
  }
  hosts.set(name, host);
  return host;
}

function startLookup(name: string, host: Host, { isRefresh = false } = {}): Lookup {
  const started: Lookup = { waiters: new Set(), isSlow: false, missedRefreshes: 0 };
  lookup(name, LOOKUP_OPTIONS, (error, found) => {
    const before = host.addresses;
    host.inFlight = null;
    host.addresses = error === null ? found : before;
    // `EAI_AGAIN` means that the DNS server has not responded, which says nothing about the name.
    const failure = error?.code === 'EAI_AGAIN' && before.length > 0 ? null : error;
    for (const waiter of started.waiters) {
      waiter(failure, host.addresses);
    }
    const hasNewAddress = host.addresses.some(({ address }) => !before.some((old) => old.address === address));
    const mayHaveUsedOldAddress = started.isSlow || isRefresh;
    if (hasNewAddress && mayHaveUsedOldAddress) {
      for (const listener of [...host.listeners]) {
        listener();
      }
    }
  });
  host.inFlight = started;
  return started;
}
