/** A rolling upgrade from version 1 of an application to version 2, while all nodes write. */
import assert from 'node:assert/strict';
import { mkdir } from 'node:fs/promises';
import { join } from 'node:path';
import { test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { freeAddresses } from '../../../../test/support/free-addresses.ts';
import { NodeProcess } from '../../../../test/support/node-process.ts';
import { temporaryDirectory } from '../../../../test/support/temporary-directory.ts';

type News =
  | { readonly type: 'ready' }
  | { readonly type: 'written'; readonly key: string; readonly ms: number }
  | { readonly type: 'state'; readonly state: readonly (readonly [string, number])[] };

const FIXTURES = fileURLToPath(new URL('fixtures/', import.meta.url));
const IDS = [1, 2, 3];

test('no write is lost or applied twice during a rolling upgrade', async (t) => {
  const place = temporaryDirectory();
  const running = new Map<number, NodeProcess>();
  t.after(async () => {
    for (const child of running.values()) {
      await child.kill();
    }
  });
  const peers = await freeAddresses(IDS.length);
  const written: string[] = [];
  let slowestMs = 0;

  const start = async (version: number, id: number): Promise<void> => {
    const directory = join(place, `node-${id}`);
    await mkdir(directory, { recursive: true });
    const member = new NodeProcess(t, [join(FIXTURES, 'member.ts'), `${version}`, `${id}`, directory, ...peers]);
    running.set(id, member);
    member.child.on('message', (news: News) => {
      if (news.type === 'written') {
        written.push(news.key);
        slowestMs = Math.max(slowestMs, news.ms);
      }
    });
    await nextNews(member, 'ready');
  };
  const tell = (id: number, what: 'leave' | 'read'): NodeProcess => {
    const child = running.get(id);
    assert.ok(child);
    child.send(what);
    return child;
  };

  await Promise.all(IDS.map((id) => start(1, id)));
  for (const id of IDS) {
    assert.deepEqual(await tell(id, 'leave').exit, [0, null]);
    await start(2, id);
  }
  let counts = new Map<string, number>();
  for (const id of IDS) {
    counts = new Map((await nextNews(tell(id, 'read'), 'state')).state);
  }
  // The last state was read after all writers had stopped.
  assert.deepEqual(
    written.filter((key) => counts.get(key) !== 1),
    [],
  );
  assert.ok(written.length > 0);
  t.diagnostic(`${written.length} writes, the slowest took ${Math.round(slowestMs)} ms`);
});

async function nextNews<Type extends News['type']>(member: NodeProcess, type: Type): Promise<News & { type: Type }> {
  for (;;) {
    const news = await member.nextMessage<News & { type: Type }>();
    if (news.type === type) {
      return news;
    }
  }
}
