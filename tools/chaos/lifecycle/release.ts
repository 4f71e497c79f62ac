/** Imitates `helm template`, `kubectl apply` and the StatefulSet controller for one release. */
import assert from 'node:assert/strict';
import { rmSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { eventually } from '../support/failure.ts';
import { type Chart, NAMESPACE, renderChart, type Values, type Variables } from './chart.ts';
import { type Machine, Pod } from './pod.ts';
import { createSecrets, type Secrets } from './secrets.ts';

/** The limit of every wait for pods. One that has lost its volume takes more than a minute, and the machine may be busy. */
export const READY_TIMEOUT_MS = 300_000;

export class Release {
  readonly machine: Machine;
  readonly name: string;
  /** By ordinal. */
  readonly pods: Pod[] = [];
  values: Values;
  /** What clients and new pods use. */
  secrets: Secrets = {};
  readonly #configMaps = new Map<string, Variables>();
  #chart: Chart | null = null;

  constructor(machine: Machine, name: string, values: Values) {
    this.machine = machine;
    this.name = name;
    this.values = values;
  }

  get ordinals(): number[] {
    return [...this.pods.keys()];
  }

  get hasTls(): boolean {
    return 'tlsSecret' in this.values;
  }

  get #rendered(): Chart {
    return this.#chart ?? assert.fail(`${this.name} is not installed`);
  }

  pod(ordinal: number): Pod {
    return this.pods[ordinal] ?? assert.fail(`there is no pod ${ordinal}`);
  }

  hostNameOf(ordinal: number): string {
    return `${this.name}-${ordinal}.${this.#rendered.statefulSet.serviceName}.${NAMESPACE}.svc`;
  }

  async install(changes: Values = {}): Promise<void> {
    this.secrets = await createSecrets(this.name, this.machine.dataDirectory);
    await this.upgrade({ ...changes, clusterState: 'new' });
    if (changes['maintenance'] !== true) {
      await this.untilReady();
      await this.upgrade({ clusterState: 'existing' });
    }
  }

  /** Keeps the other values. It scales, but replaces no pod. */
  async upgrade(changes: Values): Promise<void> {
    this.values = { ...this.values, ...changes };
    this.#chart = await renderChart(this.name, this.values);
    for (const [name, data] of this.#chart.configMaps) {
      this.#configMaps.set(name, data);
    }
    const { replicas } = this.#chart.statefulSet;
    await this.deletePodsAndClaims(this.ordinals.slice(replicas));
    this.pods.splice(replicas);
    for (const pod of this.pods) {
      pod.mountFiles(this.secrets);
    }
    await this.createPods([...Array(replicas).keys()].slice(this.pods.length));
  }

  /** Creates pods from the current template, in place of deleted ones. Their names resolve after `dnsDelayMs`. */
  async createPods(ordinals: readonly number[], dnsDelayMs = 0): Promise<void> {
    const { machine } = this;
    for (const ordinal of ordinals) {
      const hostName = this.hostNameOf(ordinal);
      const pod = new Pod(machine, {
        name: `${this.name}-${ordinal}`,
        hostName,
        spec: this.#rendered.statefulSet.template.spec,
        address: await machine.network.assign(hostName),
        claimDirectory: this.#claimOf(ordinal),
        configMaps: this.#configMaps,
      });
      this.pods[ordinal] = pod;
      pod.mountFiles(this.secrets);
      pod.start();
    }
    if (dnsDelayMs > 0) {
      await delay(dnsDelayMs);
    }
    machine.network.publish(this.pods);
  }

  async deletePods(ordinals: readonly number[]): Promise<void> {
    const deleted = ordinals.map((ordinal) => this.pod(ordinal));
    await Promise.all(deleted.map((pod) => pod.terminate()));
    this.machine.network.publish(this.pods.filter((pod) => !deleted.includes(pod)));
  }

  async replacePods(ordinals: readonly number[]): Promise<void> {
    await this.deletePods(ordinals);
    await this.createPods(ordinals);
  }

  async deletePodsAndClaims(ordinals: readonly number[]): Promise<void> {
    await this.deletePods(ordinals);
    for (const ordinal of ordinals) {
      rmSync(this.#claimOf(ordinal), { recursive: true });
    }
  }

  async untilReady(): Promise<void> {
    await this.untilAll('is not ready', (pod) => pod.isReady);
  }

  async untilAll(problem: string, condition: (pod: Pod) => boolean): Promise<void> {
    await eventually(() => {
      const late = this.pods.find((pod) => !condition(pod));
      if (late !== undefined) {
        throw new Error(`${late.name} ${problem}`);
      }
    }, READY_TIMEOUT_MS);
  }

  #claimOf(ordinal: number): string {
    return join(this.machine.dataDirectory, `data-${this.name}-${ordinal}`);
  }
}
