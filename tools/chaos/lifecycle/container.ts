/** Imitates a container engine: an unprivileged user, a root that it cannot write, and mounts. */
import { chmodSync, existsSync, mkdirSync, symlinkSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';
import type { PodSpec, Variables } from './chart.ts';
import { IMAGE_VARIABLES, resolveCommand } from './image.ts';

const NODE_MODULES = fileURLToPath(new URL('../../../node_modules', import.meta.url));

/** Creates a directory in which the user of a container can write. */
export function makeVolume(path: string): string {
  mkdirSync(path, { recursive: true });
  chmodSync(path, 0o777);
  return path;
}

/**
 * Prepares the root of a container.
 * @param dataDirectory Contains the folder `image`.
 * @param mounts Directories of this machine, by their path in the container. `/etc/dns` must contain `hosts`.
 */
export function makeRoot(root: string, dataDirectory: string, mounts: ReadonlyMap<string, string>): void {
  const bind = (from: string, to: string, mode: string): string =>
    `${[from, join(root, to)].map((path) => path.replaceAll(' ', '\\040')).join(' ')} none bind,X-mount.mkdir,${mode}\n`;
  const lines = [
    ...['/usr', '/lib', '/lib64', '/dev', '/proc'].filter(existsSync).map((path) => bind(path, path, 'ro')),
    bind(NODE_MODULES, '/opt/node_modules', 'ro'),
    bind(join(dataDirectory, 'image'), '/opt/image', 'ro'),
    bind(dirname(process.execPath), '/opt/node', 'ro'),
    bind(makeVolume(join(dataDirectory, 'compiled')), '/opt/cache', 'rw'),
    ...[...mounts].map(([to, from]) => bind(from, to, 'rw')),
  ];
  mkdirSync(join(root, 'etc'), { recursive: true });
  writeFileSync(join(root, 'etc/fstab'), lines.join(''));
  writeFileSync(join(root, 'etc/nsswitch.conf'), 'hosts: files\n');
  symlinkSync('dns/hosts', join(root, 'etc/hosts'));
}

/** Returns the command line that runs `command` in the container. Its mounts end with its process. */
export function inContainer(root: string, spec: PodSpec, variables: Variables, command: readonly string[]): string[] {
  const { runAsUser, runAsGroup } = spec.securityContext;
  return [
    ...['unshare', '--mount', 'sh', '-c', 'mount --all --fstab "$0/etc/fstab" && exec "$@"', root],
    ...['chroot', `--userspec=+${runAsUser}:+${runAsGroup}`, root, '/usr/bin/env', '-i', ...IMAGE_VARIABLES],
    ...Object.entries(variables).map((entry) => entry.join('=')),
    ...resolveCommand(command),
  ];
}
