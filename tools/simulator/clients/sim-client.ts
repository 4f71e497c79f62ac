/** A simulated client. It makes sequential calls on randomly chosen nodes, or bursts through a `RemoteClient`. */
import type { LogIndex } from '../../../packages/consensus/src/core/ids.ts';
import type { SeededRandom } from '../../../packages/testing/src/seeded-random.ts';
import type { Timeline } from '../../../packages/testing/src/simulated/time/timeline.ts';
import type { KvOperation, KvRequest } from '../../../test/support/kv.ts';
import type { SimNode } from '../cluster/sim-node.ts';
import type { ReadLevel, SettledCall } from '../observation/client-call.ts';
import { type SimSettings, timeUnitMs } from '../settings.ts';
import type { Caller, CallPlan, ClientCalls } from './client-calls.ts';
import type { RemoteClient } from './remote-client.ts';

export interface SimClientDeps {
  readonly id: number;
  readonly timeline: Timeline;
  readonly random: SeededRandom;
  readonly settings: SimSettings;
  readonly calls: ClientCalls;
  /** If set, half of the calls are replaced by bursts of concurrent calls through it. */
  readonly remote: RemoteClient | null;
  /** Returns the nodes that currently accept calls. */
  readonly upNodes: () => readonly SimNode[];
  /** Returns the fraction of calls to abort, from 0 to 1. */
  readonly abortRate: () => number;
  /** Called for an internal error of the simulator. */
  readonly onError: (error: unknown) => void;
}

/** Every nth write exceeds `maxRequestBytes`. */
const TOO_LARGE_EVERY = 40;

/** Gives each client its own range of values. */
const VALUES_PER_CLIENT = 1_000_000;

const BURST_CALLS_MAX = 6;

/** Each call of a burst appears in the history as another client, with IDs this far apart. */
const BURST_ID_STEP = 100;

export class SimClient {
  readonly #deps: SimClientDeps;
  /** A read-only client keeps reading while other clients are blocked on writes that cannot commit. */
  readonly #isReader: boolean;
  #isStopped = false;
  #lastValue: number;
  /** The node that served the last call, if that call succeeded. */
  #lastNode: SimNode | null = null;
  #seenIndex: LogIndex = 0;
  /** The last value read from each register, used as the expected value of a compare-and-set. */
  readonly #seenValues = new Map<string, number | null>();

  constructor(deps: SimClientDeps) {
    this.#deps = deps;
    this.#lastValue = deps.id * VALUES_PER_CLIENT;
    this.#isReader = deps.id > 1 && deps.random.fork('reader').chance(0.3);
  }

  start(): void {
    this.#pause();
  }

  stop(): void {
    this.#isStopped = true;
  }

  #pause(): void {
    const { timeline, random, settings } = this.#deps;
    // Think time is exponentially distributed, and occasionally zero.
    const factor = -Math.log(1 - random.next() * 0.99);
    timeline.after(random.chance(0.1) ? 0 : settings.thinkMs * factor, () => this.#next());
  }

  #next(): void {
    if (this.#isStopped) {
      return;
    }
    const { remote, random, onError } = this.#deps;
    if (remote !== null && random.chance(0.5)) {
      this.#burst(remote).then(() => this.#pause(), onError);
      return;
    }
    const node = this.#chooseNode();
    if (node === null) {
      this.#pause();
      return;
    }
    this.#call(node, this.#plan()).then((call) => {
      this.#learn(node, call);
      this.#pause();
    }, onError);
  }

  /** Most calls of a burst have the same limits, so that they share a timeout. */
  async #burst(remote: RemoteClient): Promise<void> {
    const { id, random } = this.#deps;
    const usual = this.#plan();
    const calls = Array.from({ length: random.integer(1, BURST_CALLS_MAX) }, (_, position) =>
      this.#call(remote, { ...(random.chance(0.7) ? usual : this.#plan()), client: id + position * BURST_ID_STEP }),
    );
    for (const call of await Promise.all(calls)) {
      this.#learn(null, call);
    }
  }

  #chooseNode(): SimNode | null {
    const { random, upNodes } = this.#deps;
    const nodes = upNodes();
    if (nodes.length === 0) {
      return null;
    }
    const lastNode = this.#lastNode;
    if (lastNode?.isUp === true && random.chance(0.5)) {
      return lastNode;
    }
    // This includes deposed leaders that have not noticed yet.
    const leaders = nodes.filter(({ core }) => core?.role.name === 'leader');
    return random.pick(leaders.length > 0 && random.chance(0.5) ? leaders : nodes);
  }

  #call(node: Caller, plan: CallPlan): Promise<SettledCall> {
    const { random, settings, calls } = this.#deps;
    const key = this.#chooseKey();
    if (!this.#isReader && !random.chance(settings.readShare)) {
      return calls.write(node, this.#chooseWrite(key), plan);
    }
    return calls.read(node, { key, level: random.pick(LEVELS), atLeast: this.#seenIndex }, plan);
  }

  #plan(): CallPlan {
    const { id, random, settings, abortRate } = this.#deps;
    const unitMs = timeUnitMs(settings);
    const timeoutMs = Math.ceil(unitMs * random.pick([0.1, 0.5, 1, 2, 5]));
    const abortAfterMs = random.chance(abortRate()) ? random.between(0, timeoutMs) : null;
    return { client: id, timeoutMs, abortAfterMs };
  }

  #chooseKey(): string {
    const { random, settings } = this.#deps;
    const choice = random.below(settings.registers + settings.lists);
    return choice < settings.registers ? `r${choice}` : `l${choice - settings.registers}`;
  }

  #chooseWrite(key: string): Omit<KvRequest, 'callId'> {
    const { random, settings } = this.#deps;
    this.#lastValue += 1;
    const operation: KvOperation = key.startsWith('l') ? 'append' : random.pick(['set', 'set', 'cas']);
    const expected = operation === 'cas' ? (this.#seenValues.get(key) ?? null) : null;
    // Derived from the value, so that it consumes no random number.
    const isStrict = operation === 'cas' && this.#lastValue % 2 === 0;
    const usual = random.pick([0, 0, 10, 100, random.below(2000)]);
    const padding = this.#lastValue % TOO_LARGE_EVERY === 0 ? (settings.config.maxRequestBytes ?? 0) : usual;
    return { operation: isStrict ? 'cas-or-throw' : operation, key, value: this.#lastValue, expected, padding };
  }

  #learn(node: SimNode | null, { outcome, output, input }: SettledCall): void {
    this.#lastNode = outcome === 'ok' ? node : null;
    if (output?.type !== 'read' || input.type !== 'read') {
      return;
    }
    this.#seenIndex = Math.max(this.#seenIndex, output.stateIndex);
    if (typeof output.value === 'number' || output.value === null) {
      this.#seenValues.set(input.key, output.value);
    }
  }
}

const LEVELS: readonly ReadLevel[] = [
  'linearizable',
  'linearizable',
  'linearizable',
  'lease',
  'lease',
  'leader',
  'stale',
  'at-least',
];
