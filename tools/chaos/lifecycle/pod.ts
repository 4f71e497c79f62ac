/** What the kubelet does for one pod. It knows the program only by its probes and its exit. */
import assert from 'node:assert/strict';
import type { ChildProcess } from 'node:child_process';
import { once } from 'node:events';
import { appendFileSync, mkdirSync, mkdtempSync, readFileSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { RUN_ID_VARIABLE } from '../cleanup/run-id.ts';
import { Failure } from '../support/failure.ts';
import { sendRequest } from '../support/http.ts';
import type { Launcher } from '../support/launch.ts';
import { type PodSpec, type Probe, type Variables, variablesOf } from './chart.ts';
import { inContainer, makeRoot, makeVolume } from './container.ts';
import type { PodAddress, PodNetwork } from './pod-network.ts';
import type { Secrets } from './secrets.ts';

/** Shortens the `preStop` hook, and the probe period of an unready pod. Both leave the program less time. */
const SPEED_UP = 5;
const EXEC_TIMEOUT_MS = 300_000;

/** What all pods of a run share. */
export interface Machine {
  readonly runId: string;
  readonly launcher: Launcher;
  readonly network: PodNetwork;
  readonly dataDirectory: string;
  readonly reportDirectory: string;
  readonly print: (line: string) => void;
  /** Ends the run. */
  readonly fail: (error: unknown) => void;
}

export interface PodOptions {
  readonly name: string;
  readonly hostName: string;
  readonly spec: PodSpec;
  readonly address: PodAddress;
  readonly claimDirectory: string;
  readonly configMaps: ReadonlyMap<string, Variables>;
}

export class Pod {
  readonly name: string;
  readonly hostName: string;
  readonly ip: string;
  /** True while the Service sends new connections to this pod. */
  isReady = false;
  hasBeenReady = false;
  /** True once the program has responded to a probe. */
  hasResponded = false;
  /** While this is false, an exit of the program ends the run. */
  mayExit = false;
  readonly #machine: Machine;
  readonly #options: PodOptions;
  readonly #directory: string;
  readonly #mounts = new Map<string, string>();
  readonly #deletion = new AbortController();
  #child: ChildProcess | null = null;
  #probing = new AbortController();

  constructor(machine: Machine, options: PodOptions) {
    this.#machine = machine;
    this.#options = options;
    this.name = options.name;
    this.hostName = options.hostName;
    this.ip = options.address.ip;
    this.#directory = mkdtempSync(join(machine.dataDirectory, `pod-${this.name}-`));
    const { spec, claimDirectory } = options;
    mkdirSync(join(makeVolume(claimDirectory), 'lost+found'), { recursive: true, mode: 0o700 });
    for (const { name, mountPath } of spec.containers[0].volumeMounts) {
      const volume = spec.volumes.find((other) => other.name === name);
      const path = volume === undefined ? claimDirectory : (volume.hostPath?.path ?? join(this.#directory, name));
      this.#mounts.set(mountPath, makeVolume(path));
    }
    makeRoot(
      join(this.#directory, 'root'),
      machine.dataDirectory,
      this.#mounts.set('/etc/dns', machine.network.directory),
    );
  }

  get isRunning(): boolean {
    return this.#child !== null;
  }

  get deleted(): AbortSignal {
    return this.#deletion.signal;
  }

  /** The pod's `/tmp` on this machine, in place of `kubectl cp`. */
  get tmpDirectory(): string {
    return this.#mounts.get('/tmp') ?? assert.fail('the pod has no /tmp');
  }

  port(name: string): number {
    const { ports } = this.#options.spec.containers[0];
    return ports.find((port) => port.name === name)?.containerPort ?? assert.fail(`the pod has no port ${name}`);
  }

  /** Writes or updates the files of the Secrets and ConfigMaps. */
  mountFiles(secrets: Secrets): void {
    const { spec, configMaps } = this.#options;
    for (const { name, secret, projected } of spec.volumes) {
      const sources = projected?.sources.map(({ configMap }) => configMaps.get(configMap.name)) ?? [];
      const files: Variables = Object.assign({}, secrets[secret?.secretName ?? ''], ...sources);
      for (const [file, content] of Object.entries(files)) {
        const path = join(this.#directory, name, file);
        writeFileSync(`${path}.new`, content);
        renameSync(`${path}.new`, path);
      }
    }
  }

  start(): void {
    const { reportDirectory, fail } = this.#machine;
    const [{ command = [], readinessProbe, livenessProbe }] = this.#options.spec.containers;
    const logFile = join(reportDirectory, `${this.name}.log`);
    const note = (line: string): void => appendFileSync(logFile, `${new Date().toISOString()} kubelet: ${line}\n`);
    note(`starting at ${this.ip}`);
    this.mayExit = false;
    this.#probing = new AbortController();
    this.#child = this.#spawn(command, logFile).once('exit', (code, signal) => {
      note(`exited with ${code ?? signal}`);
      if (!this.mayExit) {
        fail(new Failure('crash', `${this.name} exited with ${code ?? signal}`));
      }
      this.#child = null;
      this.#leaveService();
    });
    this.#keepProbing(readinessProbe, (isReady) => {
      if (isReady !== this.isReady) {
        note(isReady ? 'ready' : 'not ready');
      }
      this.isReady = isReady;
      this.hasBeenReady ||= isReady;
    }).catch(fail);
    if (livenessProbe !== undefined) {
      const failure = new Failure('liveness', `${this.name} failed its liveness probe`);
      this.#keepProbing(livenessProbe, (isLive) => isLive || fail(failure)).catch(fail);
    }
  }

  /** Kills the program. The pod keeps its address, and can be started again. */
  async kill(): Promise<void> {
    this.#leaveService();
    await this.#signal('SIGKILL');
  }

  /** Deletes the pod gracefully. */
  async terminate(): Promise<void> {
    this.#leaveService();
    await delay((1000 * (this.#options.spec.containers[0].lifecycle?.preStop.sleep.seconds ?? 0)) / SPEED_UP);
    await this.#signal('SIGTERM');
    await this.loseMachine();
  }

  /** Deletes the pod without closing its connections. */
  async loseMachine(): Promise<void> {
    await this.#options.address.release();
    await this.kill();
    this.#deletion.abort();
    rmSync(this.#directory, { recursive: true });
  }

  /** Like `kubectl exec`. Resolves with the output, and rejects if the command fails. */
  async exec(command: readonly string[]): Promise<string> {
    const logFile = join(this.#directory, 'exec.log');
    rmSync(logFile, { force: true });
    const child = this.#spawn(command, logFile);
    const timer = setTimeout(() => child.kill('SIGKILL'), EXEC_TIMEOUT_MS);
    const [code, signal] = await once(child, 'exit');
    clearTimeout(timer);
    const output = readFileSync(logFile, 'utf8');
    assert.ok(code === 0, `${command.join(' ')} exited with ${code ?? signal} in ${this.name}: ${output}`);
    return output;
  }

  #spawn(command: readonly string[], logFile: string): ChildProcess {
    const { spec, configMaps, address } = this.#options;
    const variables = { ...variablesOf(spec, this.name, configMaps), [RUN_ID_VARIABLE]: this.#machine.runId };
    const words = inContainer(join(this.#directory, 'root'), spec, variables, command);
    return this.#machine.launcher.spawn(words, { namespace: address.namespace, logFile });
  }

  async #signal(name: NodeJS.Signals): Promise<void> {
    this.mayExit = true;
    if (this.#child?.kill(name)) {
      const signal = AbortSignal.timeout(1000 * this.#options.spec.terminationGracePeriodSeconds);
      await once(this.#child, 'exit', { signal }).catch(() => {
        throw new Failure('liveness', `${name} did not end ${this.name} within its grace period`);
      });
    }
  }

  #leaveService(): void {
    this.#probing.abort();
    this.isReady = false;
  }

  async #keepProbing(probe: Probe, onResult: (hasPassed: boolean) => void): Promise<void> {
    const { signal } = this.#probing;
    const { httpGet, periodSeconds, timeoutSeconds, failureThreshold } = probe;
    const request = { host: this.ip, port: this.port(httpGet.port), path: httpGet.path, agent: false };
    for (let failureCount = 0; !signal.aborted;) {
      const outcome = await sendRequest(request, 1000 * timeoutSeconds);
      this.hasResponded ||= outcome.type === 'response';
      failureCount = outcome.type === 'response' && outcome.status < 400 ? 0 : failureCount + 1;
      if (!signal.aborted && (failureCount === 0 || failureCount >= failureThreshold)) {
        onResult(failureCount === 0);
      }
      const isAwaited = !this.isReady && probe === this.#options.spec.containers[0].readinessProbe;
      await delay((1000 * periodSeconds) / (isAwaited ? SPEED_UP : 1));
    }
  }
}
