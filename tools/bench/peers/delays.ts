/** `--delays` gives every system the disk and network of a cloud region. delays.c injects the delays, and measures them. */
import { execFileSync, spawnSync } from 'node:child_process';
import { mkdirSync, readFileSync, rmSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { type Figure, plainFigure } from '../support/figure.ts';

export const SYNC_MS = 3;
export const ROUND_TRIP_MS = 1;

const TOTALS_FILE = process.env['BENCH_DELAY_TOTALS'];

/** True in the processes that `runDelayed` has started. */
export const IS_DELAYED: boolean = TOTALS_FILE !== undefined;

/** Routes the loopback traffic of the new network namespace through the TUN device, and then runs its arguments. */
const ROUTE_AND_RUN = `
  ip link set lo up
  ip link set delays mtu 65535 up
  for name in route_localnet accept_local; do echo 1 > /proc/sys/net/ipv4/conf/delays/$name; done
  for name in all delays; do echo 0 > /proc/sys/net/ipv4/conf/$name/rp_filter; done
  ip route add 127.0.0.1 dev delays src 127.0.0.1 table 1
  ip rule add priority 1 iif lo table 1
  ip rule add priority 2 table local
  ip rule delete priority 0
  exec "$@"`;

/** Runs this command again with the delays, and returns its exit code. Needs Linux 5.19, `cc`, `ip` and `unshare`. */
export function runDelayed(): number {
  const program = resolve('.bench/delays');
  const totals = `${program}-${process.pid}`;
  mkdirSync('.bench', { recursive: true });
  // This is C23, under the name that GCC 12 in the container of .github/workflows/ci.yml also knows.
  execFileSync('cc', ['-std=c2x', '-O2', '-o', program, join(import.meta.dirname, 'delays.c')]);
  const command = [process.execPath, ...process.execArgv, ...process.argv.slice(1)];
  const delayed = [program, totals, `${SYNC_MS}`, `${ROUND_TRIP_MS}`, 'sh', '-ec', ROUTE_AND_RUN, 'sh', ...command];
  const env = { ...process.env, BENCH_DELAY_TOTALS: totals };
  const { status, error } = spawnSync('unshare', ['--map-root-user', '--net', ...delayed], { stdio: 'inherit', env });
  rmSync(totals, { force: true });
  if (error !== undefined) {
    throw error;
  }
  return status ?? 1;
}

/** Records the mean delays during the rounds of each system. The other systems are idle meanwhile. */
export class DelayMeter {
  readonly #meansMs = new Map<string, number[]>();

  async during<T>(system: string, round: () => Promise<T>): Promise<T> {
    if (TOTALS_FILE === undefined) {
      return await round();
    }
    const before = readFileSync(TOTALS_FILE);
    const result = await round();
    const after = readFileSync(TOTALS_FILE);
    const added = (field: number): number => after.readDoubleLE(8 * field) - before.readDoubleLE(8 * field);
    this.#record(`${system}, added per sync`, added(1) / Math.max(1, added(0)));
    this.#record(`${system}, added per round trip`, (2 * added(3)) / Math.max(1, added(2)));
    return result;
  }

  /** Empty without `--delays`. A delay of 0 means that no sync or packet was seen. */
  figures(name: string): Figure[] {
    return [...this.#meansMs].map(([label, values]) => plainFigure(`  ${name}: ${label}`, 'ms', values));
  }

  #record(label: string, meanMs: number): void {
    this.#meansMs.set(label, [...(this.#meansMs.get(label) ?? []), meanMs]);
  }
}
