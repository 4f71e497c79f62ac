import assert from 'node:assert/strict';
import { test } from 'node:test';
import { EffectRouter } from '../../src/engine/effect-router.ts';

/** Returns the calls that a step's effects cause, as `component.method`. */
function callsOf(types: readonly string[]): string[] {
  const calls: string[] = [];
  const recorder = (component: string) =>
    new Proxy({}, { get: (_, method) => () => void calls.push(`${component}.${String(method)}`) });
  const [peers, persister, applier] = ['peers', 'persister', 'applier'].map(recorder);
  const cache = { append() {}, evictTo() {} };
  const router = new EffectRouter({} as never, { peers, persister, applier, cache, group: { core: {} } } as never);
  router.trimCache = () => undefined;
  for (const type of types) {
    router.execute({ type, truncateFrom: null, entries: [], logId: { term: 1, index: 1 } } as never);
  }
  router.flush();
  return calls;
}

test('sends, then starts its own write, and only then applies', () => {
  assert.deepEqual(callsOf(['commit', 'send', 'replicate']).at(-1), 'applier.commit');
  assert.deepEqual(callsOf(['persist', 'commit', 'replicate', 'send']), [
    'peers.replicate',
    'peers.send',
    'persister.enqueue',
    'persister.saveCommitted',
    'applier.commit',
  ]);
});

test('loses neither of two writes in one step', () => {
  assert.deepEqual(callsOf(['persist', 'persist', 'send']), ['persister.enqueue', 'peers.send', 'persister.enqueue']);
});
