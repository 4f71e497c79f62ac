/** Runs Node.js as in a locked-down container, in its own user and mount namespaces. It needs Linux, but not root. */
import { spawnSync } from 'node:child_process';
import { NODE_COMMAND, type NodeProcessOptions } from './node-process.ts';
import { temporaryDirectory } from './temporary-directory.ts';

/** An ID without an entry in /etc/passwd, as OpenShift assigns them. */
const USER_ID = 1_000_680_000;

/** Shared by all sandboxes, because the usual compile cache is read-only in them. */
const compileCache = temporaryDirectory();

/** It ends with checks of the restrictions, so that no test can pass without them. */
const SCRIPT = `
  mount --bind "$VOLUME" "$VOLUME"
  mount --bind "$NODE_COMPILE_CACHE" "$NODE_COMPILE_CACHE"
  for target in $(findmnt --raw --noheadings --options rw --output TARGET); do
    case $target in
      /proc | /proc/* | /sys | /sys/* | "$VOLUME" | "$NODE_COMPILE_CACHE") ;;
      *) [ ! -w "$target" ] || mount -o remount,bind,ro "$target" ;;
    esac
  done
  [ -z "$SMALL_TMPDIR" ] || mount -t tmpfs -o size=2m tmpfs "$SMALL_TMPDIR"
  cd /
  for folder in / /tmp /var/tmp /usr/tmp "$HOME" "$VOLUME/.."; do
    [ ! -w "$folder" ] || { echo "$folder is still writable" >&2; exit 1; }
  done
  exec env -u HOME -u USER -u LOGNAME -u SQLITE_TMPDIR TMPDIR="\${SMALL_TMPDIR:-/missing}" \\
    unshare --map-user=${USER_ID} --map-group=${USER_ID} "$@"`;

export interface Sandbox {
  /** The only directory that the process can write, besides a temporary folder. */
  readonly volume: string;
  /** `small` has 2 MB. */
  readonly temporaryFolder: 'none' | 'small';
}

/** The options that start a process with a read-only root, no home and an arbitrary user ID. */
export function inSandbox({ volume, temporaryFolder }: Sandbox): Required<Omit<NodeProcessOptions, 'cwd'>> {
  const smallFolder = temporaryFolder === 'small' ? temporaryDirectory() : '';
  return {
    command: ['unshare', '--map-root-user', '--mount', 'sh', '-ec', SCRIPT, 'sh', ...NODE_COMMAND],
    env: { VOLUME: volume, SMALL_TMPDIR: smallFolder, NODE_COMPILE_CACHE: compileCache },
  };
}

/** True if this machine lets a test create a sandbox, and limit the open files of a process. */
export function canRestrict(): boolean {
  const { command, env } = inSandbox({ volume: temporaryDirectory(), temporaryFolder: 'small' });
  const [program = '', ...words] = command;
  const check = `process.exitCode = Number(process.getuid() !== ${USER_ID})`;
  const sandbox = spawnSync(program, [...words, '--eval', check], { env: { ...process.env, ...env } });
  return sandbox.status === 0 && spawnSync('prlimit', ['--nofile']).status === 0;
}
