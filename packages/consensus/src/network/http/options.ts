/** Says what the options of both sides mean, and has their defaults and one check of all of them. */
import type { ConnectionOptions } from 'node:tls';
import { ConfigError, type ConfigProblem } from '../../base/errors.ts';
import { type Check, flag, positiveInteger } from '../../base/field-checks.ts';
import { checkOptionNames } from '../../base/option-names.ts';
import { FRAME_HEADER_BYTES } from '../../codec/peer-frame.ts';
import type { Clock, Random, Timers } from '../../ports/clock.ts';
import { type InboundHandler, MESSAGE_OVERHEAD_BYTES, type NetworkSettings } from '../../ports/network.ts';
import type { Logger, Observer } from '../../ports/telemetry.ts';
import { guardLogger, guardObserver } from '../../system/logging.ts';
import { backgroundTimers, systemClock, systemRandom } from '../../system/system-ports.ts';
import { type AuthToken, tokenProblems } from './bearer-token.ts';
import { type IdentifyCertificate, identifyByAltName, type TrustConfig } from './trust.ts';

/** Settings of both sides. Sizes are in bytes. */
export interface SharedHttpSettings {
  /** The path before `/handshake` and `/stream`, seen from the root of the server; the same on both sides. Default `/raft`. */
  readonly prefix: string;
  /** Whether nodes of other machines may take part without token or certificate. Default false. */
  readonly allowUnauthenticated: boolean;
  /** The largest frame. Default 32 MiB; more than `maxRequestBytes` and `maxPayloadBytes` of the node. */
  readonly maxFrameBytes: number;
  /**
   * How much may wait for one peer; beyond it messages are dropped. Default 32 MiB. For the service, how much unfinished frames
   * and unread answers of all peers may take together; beyond it the stream that takes most is closed. Default 64 MiB.
   */
  readonly maxQueueBytes: number;
  /**
   * How many requests between two nodes may be unanswered; beyond it they fail with `BUSY`, and so they do when all peers
   * together have eight times as many here. Default 4096.
   */
  readonly maxPendingRequests: number;
}

/** Times are in ms. */
export interface HttpNetworkSettings extends SharedHttpSettings {
  /** From the look-up of the name until the peer answers, and from then until the stream is open. Default 2000. */
  readonly connectTimeoutMs: number;
  /** How long a peer may be silent although it was asked something. Default: that of the node's configuration. */
  readonly rpcTimeoutMs: number;
  /** The pause after the first failure; it doubles up to `backoffMaxMs`, and half of it is random. Default 50. */
  readonly backoffMinMs: number;
  /** Default 1000; more than an election timeout makes a peer that comes back cause elections. */
  readonly backoffMaxMs: number;
  /** The pause after a refusal (401, 409, 426), which only a person can end. Default 30 000. */
  readonly refusedRetryMs: number;
}

/** What the side that is called can be told. */
export interface RaftServiceSettings extends SharedHttpSettings {
  /** How many streams may be open; beyond it upgrades are refused. Default 1024. */
  readonly maxStreams: number;
  /** How many of them may be of one peer; beyond it the oldest is closed. Default 2: one may be lost without a word. */
  readonly maxStreamsPerPeer: number;
  /** How long, in ms, a peer may stall within a frame (under 4 KiB/s), or take to read an answer. Default 30 000. */
  readonly frameTimeoutMs: number;
}

/** The machine, as a network sees it. Simulators bring their own. */
export interface SystemPorts {
  readonly clock: Pick<Clock, 'nowMs'>;
  readonly timers: Timers;
  readonly random: Pick<Random, 'next'>;
}

/** Options of both sides, besides the settings. */
export interface SharedHttpOptions extends Partial<Pick<SystemPorts, 'clock' | 'timers'>> {
  /** What proves that a node is one of the cluster; see `AuthToken` for rotation. */
  readonly authToken?: AuthToken;
  /** Reads from a peer's certificate which node it was made for. Default: from `URI:zlayer-consensus:/CLUSTER/NODE`. */
  readonly identifyCertificate?: IdentifyCertificate;
}

/** All are optional; given ones are checked together. */
export interface HttpNetworkOptions extends Partial<HttpNetworkSettings>, SharedHttpOptions {
  /**
   * Turns TLS on, even when it is empty. It is passed to `tls.connect` as it is: `ca`, `cert` and `key` (mutual TLS), `servername`, ...
   * A function is called for each new connection, so that certificates can change while the node runs.
   */
  readonly tls?: ConnectionOptions | (() => ConnectionOptions);
  readonly random?: SystemPorts['random'];
}

/** All are optional; given ones are checked together. */
export interface RaftServiceOptions extends Partial<RaftServiceSettings>, SharedHttpOptions {
  /** Hears of what was refused, at a limited rate. */
  readonly logger?: Logger;
  readonly observer?: Observer;
}

/** What answers: a `Raft`, or anything else with an inbound side. */
export interface RaftServiceTarget {
  /** `null` while it is not ready: peers are told to come back. */
  readonly inbound: InboundHandler | null;
  /** Aborted when the target is shut down: the service then closes too, and with it the streams of peers. */
  readonly shutdownSignal?: AbortSignal;
  /** Hears what the service measures, unless that has an observer of its own. */
  readonly observer?: Observer;
  /** What its configuration asks of the network; `maxFrameBytes` must fit it. */
  readonly settings?: NetworkSettings;
}

/** What the parts of the network work with. */
export interface HttpNetworkConfig extends HttpNetworkSettings, SystemPorts, TrustConfig {
  readonly tls: HttpNetworkOptions['tls'];
}

/** What the parts of the service work with. */
export interface RaftServiceConfig extends RaftServiceSettings, Omit<SystemPorts, 'random'>, TrustConfig {
  readonly logger: Logger;
  readonly observer: Observer;
}

const MIB = 1024 * 1024;

const SHARED: SharedHttpSettings = {
  prefix: '/raft',
  allowUnauthenticated: false,
  maxFrameBytes: 32 * MIB,
  maxQueueBytes: 32 * MIB,
  maxPendingRequests: 4096,
};

/** What applies where neither `HttpNetworkOptions` nor the configuration of the node says otherwise. */
export const DEFAULT_HTTP_NETWORK: HttpNetworkSettings = Object.freeze({
  ...SHARED,
  connectTimeoutMs: 2000,
  rpcTimeoutMs: 5000,
  backoffMinMs: 50,
  backoffMaxMs: 1000,
  refusedRetryMs: 30_000,
});

/** What applies where `RaftServiceOptions` don't say otherwise. */
export const DEFAULT_RAFT_SERVICE: RaftServiceSettings = Object.freeze({
  ...SHARED,
  maxQueueBytes: 64 * MIB,
  maxStreams: 1024,
  maxStreamsPerPeer: 2,
  frameTimeoutMs: 30_000,
});

/** The defaults of `SharedHttpOptions`. */
const PARTS = {
  clock: systemClock,
  timers: backgroundTimers,
  authToken: undefined,
  identifyCertificate: identifyByAltName,
};

/**
 * `node` is what the node's configuration says: it goes before the defaults, and behind the options.
 * @throws ConfigError naming every field that is wrong
 */
export function resolveNetworkOptions(
  options: HttpNetworkOptions,
  node: Partial<NetworkSettings> = {},
): HttpNetworkConfig {
  const { rpcTimeoutMs = DEFAULT_HTTP_NETWORK.rpcTimeoutMs } = node;
  const defaults = { ...DEFAULT_HTTP_NETWORK, rpcTimeoutMs, ...PARTS, random: systemRandom, tls: undefined };
  return resolve('HttpNetwork', defaults, options, node);
}

/** @throws ConfigError naming every field that is wrong */
export function resolveServiceOptions(options: RaftServiceOptions, target: RaftServiceTarget): RaftServiceConfig {
  const defaults = { ...DEFAULT_RAFT_SERVICE, ...PARTS, logger: undefined, observer: target.observer };
  const config = resolve('raftService', defaults, options, target.settings ?? {});
  return { ...config, logger: guardLogger(config.logger), observer: guardObserver(config.observer) };
}

/** `defaults` has a field for every option that there is. An option that is `undefined` counts as left out. */
function resolve<Config extends SharedHttpSettings>(
  owner: string,
  defaults: Config,
  options: SharedHttpOptions,
  node: Partial<NetworkSettings>,
): Config {
  checkOptionNames<object>(owner, options, Object.fromEntries(Object.keys(defaults).map((name) => [name, true])));
  const fields = Object.entries(defaults).map(([field, value]) => [field, Reflect.get(options, field) ?? value]);
  const config = Object.fromEntries(fields);
  const invalid: ConfigProblem[] = Object.entries(CHECKS).flatMap(([field, check]) => {
    const rule = field in config ? check(config[field]) : null;
    return rule === null ? [] : [{ field, value: config[field], rule }];
  });
  invalid.push(...tokenProblems(options));
  const problems = invalid.length > 0 ? invalid : conflicts(config, node);
  if (problems.length > 0) {
    throw new ConfigError(problems);
  }
  return config;
}

const time: Check = (value) =>
  typeof value === 'number' && value >= 1 && value <= 0x7fff_ffff ? null : 'must be a number of ms, at least 1';
const size: Check = (value) =>
  Number.isSafeInteger(value) && Number(value) >= 1024 ? null : 'must be an integer of at least 1024';
const PATH = /^(\/[\w.~-]+)+$/;
const path: Check = (value) =>
  typeof value === 'string' && PATH.test(value) ? null : 'must be a path such as /raft, without a / at its end';

const CHECKS: { readonly [field in keyof (HttpNetworkSettings & RaftServiceSettings)]: Check } = {
  prefix: path,
  allowUnauthenticated: flag,
  maxFrameBytes: size,
  maxQueueBytes: size,
  maxPendingRequests: positiveInteger,
  connectTimeoutMs: time,
  rpcTimeoutMs: time,
  backoffMinMs: time,
  backoffMaxMs: time,
  refusedRetryMs: time,
  maxStreams: positiveInteger,
  maxStreamsPerPeer: positiveInteger,
  frameTimeoutMs: time,
};

/** Finds what does not fit together. What the node may append must get to its peers: nothing else would after it. */
function conflicts(
  { maxFrameBytes, ...settings }: SharedHttpSettings & Partial<HttpNetworkSettings>,
  node: Partial<NetworkSettings>,
): ConfigProblem[] {
  const problems: ConfigProblem[] = [];
  const { backoffMinMs = 0, backoffMaxMs = Number.POSITIVE_INFINITY } = settings;
  if (backoffMaxMs < backoffMinMs) {
    problems.push({ field: 'backoffMaxMs', value: backoffMaxMs, rule: 'must not be less than backoffMinMs' });
  }
  const field = (node.maxRequestBytes ?? 0) > (node.maxPayloadBytes ?? 0) ? 'maxRequestBytes' : 'maxPayloadBytes';
  const neededBytes = (node[field] ?? 0) + MESSAGE_OVERHEAD_BYTES + FRAME_HEADER_BYTES;
  if (neededBytes > maxFrameBytes) {
    const rule = `must be at least ${neededBytes}, since the node's ${field} is ${node[field]}`;
    problems.push({ field: 'maxFrameBytes', value: maxFrameBytes, rule });
  }
  return problems;
}
