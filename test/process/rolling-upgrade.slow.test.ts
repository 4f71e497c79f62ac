/** A rolling upgrade from version 1 of an application to version 2, while all nodes write. */
import assert from 'node:assert/strict';
import { type ChildProcess, fork } from 'node:child_process';
import { once } from 'node:events';
import { mkdir, mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { freeAddresses } from '../../tools/shared/free-addresses.ts';
import { SOURCE_FLAGS } from '../../tools/shared/source-flags.ts';

type News =
  | { readonly type: 'ready' }
  | { readonly type: 'written'; readonly key: string; readonly ms: number }
  | { readonly type: 'state'; readonly state: readonly (readonly [string, number])[] };

const FIXTURES = fileURLToPath(new URL('fixtures/', import.meta.url));
const IDS = [1, 2, 3];

test('no write is lost or applied twice during a rolling upgrade', async (t) => {
  const place = await mkdtemp(join(tmpdir(), 'zlayer-upgrade-'));
  const running = new Map<number, ChildProcess>();
  t.after(async () => {
    for (const child of running.values()) {
      child.kill('SIGKILL');
    }
    await rm(place, { recursive: true, force: true });
  });
  const peers = await freeAddresses(IDS.length);
  const written: string[] = [];
  let slowestMs = 0;

  const start = async (version: number, id: number): Promise<void> => {
    const directory = join(place, `node-${id}`);
    await mkdir(directory, { recursive: true });
    const child = fork(join(FIXTURES, 'member.ts'), [`${version}`, `${id}`, directory, ...peers], {
      execArgv: [...SOURCE_FLAGS],
    });
    running.set(id, child);
    const ready = Promise.withResolvers<void>();
    child.on('exit', (code) => ready.reject(new Error(`node ${id} ended with ${code}`)));
    child.on('message', (news: News) => {
      if (news.type === 'ready') {
        ready.resolve();
      } else if (news.type === 'written') {
        written.push(news.key);
        slowestMs = Math.max(slowestMs, news.ms);
      }
    });
    await ready.promise;
  };
  const tell = (id: number, what: 'leave' | 'read'): ChildProcess => {
    const child = running.get(id);
    assert.ok(child);
    child.send(what);
    return child;
  };

  await Promise.all(IDS.map((id) => start(1, id)));
  for (const id of IDS) {
    assert.deepEqual(await once(tell(id, 'leave'), 'exit'), [0, null]);
    await start(2, id);
  }
  let counts = new Map<string, number>();
  for (const id of IDS) {
    counts = await stateOf(tell(id, 'read'));
  }
  // The last state was read after all writers had stopped.
  assert.deepEqual(
    written.filter((key) => counts.get(key) !== 1),
    [],
  );
  assert.ok(written.length > 0);
  t.diagnostic(`${written.length} writes, the slowest took ${Math.round(slowestMs)} ms`);
});

async function stateOf(child: ChildProcess): Promise<Map<string, number>> {
  for (;;) {
    const [news] = (await once(child, 'message')) as [News];
    if (news.type === 'state') {
      return new Map(news.state);
    }
  }
}
