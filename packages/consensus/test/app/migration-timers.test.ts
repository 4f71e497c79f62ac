/** A migration of an application can set and cancel timers. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { appBuilder } from 'zlayer-consensus/app';
import { startTestCluster } from 'zlayer-consensus-testing';

const { command, define } = appBuilder(() => ({ log: [] as string[], context: {} }));
const note = command({ run: ({ log }, text: string) => void log.push(text) });
const later = command({ run: (_state, key: string, { schedule }) => schedule(key, note, key, { afterMs: 600_000 }) });

test('each timer fires once, also that of a second migration, and a cancelled one never', async () => {
  const first = await startTestCluster({ app: define({ commands: { note, later } }) });
  await first.run(Promise.all(['kept', 'cancelled'].map((key) => first.node(1).commands.later(key))));
  const app = define({
    commands: { note, later },
    versions: { min: 1, max: 3 },
    migrations: {
      2(state, context) {
        state.context = { ...context };
        context.schedule('two', note, 'two', { afterMs: 1 });
      },
      3(_state, { schedule, cancel }) {
        schedule('three', note, 'three', { afterMs: 2 });
        cancel('cancelled');
      },
    },
  });
  const cluster = await first.upgrade({ app });
  await cluster.advance(700_000);
  const { log, context } = await cluster.agreedState();
  assert.deepEqual(
    [log, Object.keys(context)],
    [
      ['two', 'three', 'kept'],
      ['logId', 'timeMs', 'version', 'nonce'],
    ],
  );
});
