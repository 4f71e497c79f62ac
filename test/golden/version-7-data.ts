/**
 * Continues the data of release 0.9.0, so that its logs have entries from before and after cluster version 7. Release
 * 0.10.0 records the result as `version-7.tar.gz`. Do not change what the commands do. The archive has:
 *
 * | folder | contents |
 * |---|---|
 * | `node`, `host` | `killed`, `stopped` and `backup` as in `version-6-app.ts`, after the calls of `writeItems`; `items.json` has the state |
 * | `products/PRODUCT` | the directory `killed` of 0.9.0, after it got the item d and was killed again |
 */
import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { startNode } from 'zlayer-consensus';
import { appBuilder } from 'zlayer-consensus/app';
import { startHost } from 'zlayer-groups';
import { eventually } from '../../tools/chaos/support/failure.ts';
import { CENTURY_MS, callHost, operationsOf, productsOf, type Running, type Settings, singleNode } from './products.ts';
import { copyData, extract, formatOf } from './releases.ts';

const PREVIOUS_RELEASE = join(import.meta.dirname, '0.9.0');
const DAY_MS = 86_400_000;

export const HOLDERS = ['node', 'host'] as const;
export type Holder = (typeof HOLDERS)[number];

type Keyed = { readonly idempotencyKey: string };

/** A node or a group that runs the application. */
export interface Items extends Pick<Running, 'backUp' | 'stop'> {
  readonly commands: {
    add(item: string, options?: Keyed): Promise<{ readonly value: number }>;
    addAndThrow(item: string, options?: Keyed): Promise<unknown>;
    addAndThrowWithoutRollback(item: string): Promise<unknown>;
    addRandom(prefix: string): Promise<unknown>;
    addSoon(item: string): Promise<unknown>;
    addAfterSilence(item: string): Promise<unknown>;
    addEachCentury(item: string): Promise<unknown>;
  };
  readonly queries: { list(): Promise<string[]> };
  readonly timers: { get(key: string): Promise<{ readonly atMs: number | null } | null | undefined> };
}

/** Adds commands to the application of `version-6-app.ts`. */
function defineApp(graceMs: number) {
  const { command, query, define } = appBuilder((): string[] => []);
  const push = (items: string[], item: string): number => items.push(item);
  const pushAndThrow = (items: string[], item: string): void => {
    items.push(item);
    throw new Error('after a change');
  };
  const [add, onSilence] = [command({ run: push }), command({ run: push, graceMs })];
  const scheduling = (target: typeof add, when: { afterMs: number; everyMs?: number }) =>
    command({ run: (_items, item: string, { schedule }) => schedule(item, target, item, when) });
  return define({
    commands: {
      add,
      addAndThrow: command({ run: pushAndThrow }),
      addAndThrowWithoutRollback: command({ run: pushAndThrow, rollsBack: false }),
      addRandom: command({ run: (items, prefix: string) => items.push(`${prefix} ${Math.random()} ${Date.now()}`) }),
      addSoon: scheduling(add, { afterMs: 1 }),
      addAfterSilence: scheduling(onSilence, { afterMs: 1 }),
      addEachCentury: scheduling(add, { afterMs: CENTURY_MS, everyMs: CENTURY_MS }),
    },
    internalCommands: { onSilence },
    queries: { list: query({ run: (items) => [...items] }) },
  });
}

/** With the default `graceMs`, the timer of `addAfterSilence` is overdue, but does not fire. */
export async function startItems(holder: Holder, settings: Settings, graceMs: number = DAY_MS): Promise<Items> {
  const app = defineApp(graceMs);
  if (holder === 'node') {
    const node = await startNode({ ...settings, app });
    return { commands: node.commands, queries: node.queries, timers: node.timers, ...operationsOf(node, settings) };
  }
  const host = await startHost({ ...settings, kinds: { items: app }, replicationFactor: 1 });
  const { commands, queries, timers } = host.group('items', 'first');
  return { commands, queries, timers, backUp: () => callHost('backup', settings), stop: () => host.shutdown() };
}

function whenActivated({ directory }: Settings): Promise<void> {
  return eventually(() => assert.equal(formatOf(directory), 7), 60_000, 10);
}

async function writeItems({ commands }: Items): Promise<void> {
  await commands.add('c', { idempotencyKey: 'c' });
  await assert.rejects(commands.addAndThrow('undone', { idempotencyKey: 'undone' }), /after a change/);
  await assert.rejects(commands.addAndThrowWithoutRollback('kept'), /after a change/);
  await commands.addRandom('random');
  await commands.addAfterSilence('silent');
  await commands.addEachCentury('century');
}

/** Fills `root`, and returns the names to archive. */
export async function recordVersion7(root: string, address: string): Promise<string[]> {
  const names: string[] = [];
  const previous = extract(PREVIOUS_RELEASE, 'version-6', join(root, 'previous'));
  for (const holder of HOLDERS) {
    const settings = singleNode(join(root, holder, 'running'), address);
    copyData(join(previous, holder, 'killed'), settings.directory);
    const items = await startItems(holder, settings);
    try {
      await whenActivated(settings);
      await writeItems(items);
      writeFileSync(join(root, holder, 'items.json'), JSON.stringify(await items.queries.list()));
      copyData(settings.directory, join(root, holder, 'killed'));
      await items.backUp();
    } finally {
      await items.stop();
    }
    copyData(settings.directory, join(root, holder, 'stopped'));
    names.push(...['killed', 'stopped', 'backup', 'items.json'].map((name) => `${holder}/${name}`));
  }
  for (const [name, product] of productsOf('0.10.0')) {
    const settings = singleNode(join(extract(PREVIOUS_RELEASE, `${name}.data`, join(root, name)), 'killed'), address);
    const node = await product.start(settings);
    try {
      await whenActivated(settings);
      await node.add('d');
      copyData(settings.directory, join(root, 'products', name));
    } finally {
      await node.stop();
    }
  }
  return [...names, 'products'];
}
