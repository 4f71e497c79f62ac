/** Typed commands on 30,000 orders in memory, on three durable nodes. */
import { fork } from 'node:child_process';
import { join } from 'node:path';
import { freeAddresses } from '../../../test/support/free-addresses.ts';
import { RpcClient } from '../../shared/rpc.ts';
import { makeScratch } from '../support/disk.ts';
import { type Figure, loadFigure, plainFigure } from '../support/figure.ts';
import type { LoadOptions, LoadResult } from '../support/load.ts';
import { alternate, chosenLevels, type ScenarioSettings } from '../support/scenario.ts';
import type { OrdersMethods, Usage } from './scale-orders-member.ts';

const MB = 1e6;

type Member = RpcClient<OrdersMethods>;

const MODES = [
  { name: 'between snapshots', hasSnapshots: false },
  { name: 'during snapshots', hasSnapshots: true },
];

export async function* measureOrders(settings: ScenarioSettings): AsyncGenerator<Figure, void> {
  await using cleanup = new AsyncDisposableStack();
  const { directory } = cleanup.adopt(await makeScratch(), (scratch) => scratch.remove());
  const peers = await freeAddresses(3);
  const program = new URL('scale-orders-member.ts', import.meta.url);
  const members = peers.map(() => cleanup.use(new RpcClient<OrdersMethods>(fork(program))));
  const start = (member: Member, at: number): Promise<boolean> =>
    member.call('start', { id: at + 1, peers, directory: join(directory, `${at}`) });
  const leader = members[(await Promise.all(members.map(start))).indexOf(true)];
  if (leader === undefined) {
    throw new Error('no node leads');
  }
  const count = settings.isQuick ? 300 : 30_000;
  await leader.call('fill', { count });
  const snapshotBytes = await leader.call('snapshot', null);
  yield plainFigure(`${count} orders: snapshot`, 'MB', [snapshotBytes / MB]);
  yield plainFigure(`${count} orders: live heap`, 'MB', [(await leader.call('liveBytes', null)) / MB]);
  const length = { durationMs: 1000 * (settings.seconds ?? (settings.isQuick ? 0.2 : 5)) };
  for (const inFlight of chosenLevels(settings, [16, 256])) {
    const results = await alternate(MODES, 1 + settings.repeats, ({ hasSnapshots }) =>
      runRound({ leader, members, hasSnapshots }, { inFlight, length }),
    );
    for (const [at, [, ...rounds]] of results.entries()) {
      const name = `orders, ${inFlight}, ${MODES[at]?.name}`;
      const worst = (select: (usage: Usage) => number): number[] =>
        rounds.map(({ usage }) => Math.max(...usage.map(select)));
      const loads = rounds.map(({ load }) => load);
      const pausesMs = worst((usage) => usage.pauseMaxMs);
      const megabytes = worst((usage) => usage.residentMaxBytes / MB);
      yield loadFigure(`${name}: commands (leader's CPU)`, loads);
      yield plainFigure(`${name}: longest pause`, 'ms', pausesMs);
      yield plainFigure(`${name}: most resident memory`, 'MB', megabytes);
    }
  }
}

/** With `hasSnapshots`, every node builds one snapshot after another for as long as the load runs. */
async function runRound(
  { leader, members, hasSnapshots }: { leader: Member; members: readonly Member[]; hasSnapshots: boolean },
  options: LoadOptions,
): Promise<{ readonly load: LoadResult; readonly usage: readonly Usage[] }> {
  const takeUsage = (): Promise<Usage[]> => Promise.all(members.map((member) => member.call('takeUsage', null)));
  await takeUsage();
  const ending = new AbortController();
  const keepBuilding = async (member: Member): Promise<void> => {
    while (hasSnapshots && !ending.signal.aborted) {
      await member.call('snapshot', null);
    }
  };
  const loading = leader.call('load', options).finally(() => ending.abort());
  const [load] = await Promise.all([loading, ...members.map(keepBuilding)]);
  return { load, usage: await takeUsage() };
}
