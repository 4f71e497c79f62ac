/** What the lifecycle mode needs to know about a product: its client protocol, and its documented procedures. */
import { cpSync } from 'node:fs';
import { join } from 'node:path';
import { eventually } from '../support/failure.ts';
import { runProgram } from '../support/launch.ts';
import type { Values } from './chart.ts';
import { READY_TIMEOUT_MS, type Release } from './release.ts';

/** Posts JSON to the client port of a pod. It rejects unless the status is 200. */
export type Post = <Response>(path: string, body: unknown) => Promise<Response>;

/** The product states that the request had no effect, and can be sent again. */
export class SafeError extends Error {}

export interface Backup {
  /** The backup must have every write that was acknowledged before this wall-clock time. */
  readonly asOfMs: number;
}

export interface Product {
  readonly groupCount: number;
  /** The HTTP statuses of safe errors. */
  readonly safeStatuses: readonly number[];
  readonly hasClientTls: boolean;
  /** Returns the values of a release that works, or of one that fails while it starts. */
  values(release: Pick<Release, 'name' | 'machine'>, isFailing: boolean): Values;
  write(post: Post, group: number, id: number): Promise<unknown>;
  /** Returns the ID of each write to the group as often as it was applied. */
  read(post: Post, group: number): Promise<readonly number[]>;
  scale(release: Release, replicas: number): Promise<void>;
  /** What an operator does once a pod has started with a new volume. */
  afterLostVolume?(release: Release, ordinal: number): Promise<void>;
  /** Writes a backup to a path of this machine. */
  backUp(release: Release, to: string): Promise<Backup>;
  /** For a continuous backup: returns the IDs in the file that `backUp` has recovered from it. */
  readBackup?(path: string): readonly number[];
  /** Installs the release with the data of the backup. */
  restore(release: Release, from: string): Promise<void>;
}

/** The path of a backup in a pod. */
export const BACKUP = '/tmp/backup';

const COMMAND_PAUSE_MS = 3000;

/** Runs a command in a pod. An election can make it fail, so it is repeated, and each failure is printed. */
export function operate(release: Release, command: string): Promise<string> {
  const attempt = (): Promise<string> =>
    release
      .pod(0)
      .exec(command.split(' '))
      .catch((error) => {
        release.machine.print(error.message);
        throw error;
      });
  return eventually(attempt, READY_TIMEOUT_MS, COMMAND_PAUSE_MS);
}

/** The function `admin` of docs/operations/kubernetes.md. */
export function admin(release: Release, command: string): Promise<string> {
  const tls = '--ca /etc/zlayer/tls/ca.crt --cert /etc/zlayer/tls/tls.crt --key /etc/zlayer/tls/tls.key';
  const url = release.hasTls ? `https://${release.hostNameOf(0)}:9000 ${tls}` : '127.0.0.1:9000';
  return operate(release, `${command} --url ${url} --token-file /etc/zlayer/tokens/operator`);
}

/** Scales a release whose pods join by themselves, and are removed after they have stopped. */
export async function scaleNodes(release: Release, replicas: number): Promise<void> {
  const leaving = release.ordinals.slice(replicas);
  await release.upgrade({ replicas });
  for (const ordinal of leaving) {
    await admin(release, `zlayer-consensus remove --id ${ordinal + 1}`);
  }
}

/** Calls `save`, which writes `BACKUP` in the first pod, and copies that to this machine. */
export async function fetchBackup(release: Release, to: string, save: () => Promise<unknown>): Promise<Backup> {
  const asOfMs = Date.now();
  await save();
  cpSync(join(release.pod(0).tmpDirectory, 'backup'), to, { recursive: true });
  return { asOfMs };
}

/** Copies a backup to `BACKUP` in a pod. */
export async function sendBackup(release: Release, from: string, ordinal: number): Promise<void> {
  const to = join(release.pod(ordinal).tmpDirectory, 'backup');
  cpSync(from, to, { recursive: true });
  await runProgram('chmod', ['-R', 'a+rwX', to]);
}

/** Runs a restore command in these pods of a release that is in maintenance, and then starts its servers. */
export async function restoreVolumes(
  release: Release,
  from: string,
  ordinals: readonly number[],
  command: string,
): Promise<void> {
  for (const ordinal of ordinals) {
    await sendBackup(release, from, ordinal);
    await release.pod(ordinal).exec(command.split(' '));
  }
  await release.upgrade({ maintenance: false });
  await release.replacePods(release.ordinals);
  await release.untilReady();
  await release.upgrade({ clusterState: 'existing' });
}
