/** Fakes of the small ports: seeded randomness, a recording logger and observer, and a string codec. */

import type { TestContext } from 'node:test';
import { seededRandom, TEST_SEED } from '../../../../test/support/random.ts';
import { resolveNodeConfig } from '../../src/base/config.ts';
import type { Random } from '../../src/base/ports/clock.ts';
import type { Codec } from '../../src/base/ports/codec.ts';
import type { Logger, Observer } from '../../src/base/ports/telemetry.ts';
import { systemClock, systemTimers } from '../../src/base/system/system-ports.ts';
import type { RuntimeDeps } from '../../src/node/runtime/runtime-deps.ts';
import { decodeText, encodeText } from './fake-state-machine.ts';
import { FakeTime } from './fake-time.ts';

/** The same seed produces the same sequence. */
export class SeededRandom implements Random {
  readonly next: () => number;
  #lastId = 0;
  readonly #seed: number;

  constructor(seed: number) {
    this.#seed = seed;
    this.next = seededRandom(seed);
  }

  uniqueId(): string {
    this.#lastId += 1;
    return `id-${this.#seed}-${this.#lastId}`;
  }
}

export interface VirtualPorts {
  readonly clock: FakeTime;
  readonly timers: FakeTime;
  readonly random: SeededRandom;
}

const PORTS_OF_TESTS = new WeakMap<TestContext, VirtualPorts>();

/** Returns ports on the given virtual time, with seeded randomness. */
export function portsOn(time: FakeTime): VirtualPorts {
  return { clock: time, timers: time, random: new SeededRandom(TEST_SEED) };
}

/** Returns the ports that all nodes and clients of a test share. Their time runs freely; see `FakeTime.runFreely`. */
export function virtualPorts(t: TestContext): VirtualPorts {
  let ports = PORTS_OF_TESTS.get(t);
  if (ports === undefined) {
    ports = portsOn(new FakeTime());
    ports.clock.runFreely();
    PORTS_OF_TESTS.set(t, ports);
  }
  return ports;
}

export interface LogLine {
  readonly level: 'debug' | 'info' | 'warn' | 'error';
  readonly fields: object;
  readonly message: string;
}

export class RecordingLogger implements Logger {
  readonly lines: LogLine[] = [];

  debug(fields: object, message: string): void {
    this.lines.push({ level: 'debug', fields, message });
  }

  info(fields: object, message: string): void {
    this.lines.push({ level: 'info', fields, message });
  }

  warn(fields: object, message: string): void {
    this.lines.push({ level: 'warn', fields, message });
  }

  error(fields: object, message: string): void {
    this.lines.push({ level: 'error', fields, message });
  }
}

export class RecordingObserver implements Observer {
  readonly counts: Map<string, number> = new Map<string, number>();
  readonly values: Map<string, number[]> = new Map<string, number[]>();

  count(name: string, count: number): void {
    this.counts.set(name, (this.counts.get(name) ?? 0) + count);
  }

  record(name: string, value: number): void {
    this.values.set(name, [...(this.values.get(name) ?? []), value]);
  }
}

type StartPorts = Pick<RuntimeDeps, 'nodeId' | 'config' | 'clock' | 'timers' | 'random' | 'logger' | 'onStartProgress'>;

/** The ports that a start needs in addition to the stores and the state machine. They use real time. */
export const START_PORTS: StartPorts = {
  nodeId: 1,
  config: resolveNodeConfig(),
  clock: systemClock,
  timers: systemTimers,
  random: new SeededRandom(1),
  logger: new RecordingLogger(),
  onStartProgress: () => undefined,
};

/** A codec for string requests and responses. */
export const textCodec: Codec<unknown, unknown> = {
  id: 'text/1',
  encodeRequest: (request) => encodeText(String(request)),
  decodeRequest: decodeText,
  encodeResponse: (response) => encodeText(String(response)),
  decodeResponse: decodeText,
};
