import assert from 'node:assert/strict';
import { subscribe, unsubscribe } from 'node:diagnostics_channel';
import { on, once } from 'node:events';
import { describe, test } from 'node:test';
import { MemHub } from '../../src/network/memory/index.ts';
import { ConsensusNodeBuilder } from '../../src/node/consensus-node-builder.ts';
import { MemStateMachine, MemStorage } from '../../src/storage/memory/index.ts';
import { consoleLogger, guardListener, guardLogger, guardObserver } from '../../src/system/logging.ts';
import { startCluster } from '../support/cluster.ts';

const fail = (): never => {
  throw new Error('the disk of the log files is full');
};
const reject = async (): Promise<never> => fail();
const FAILED = /given to a node failed and is told nothing more: Error: the disk of the log files is full/;

describe('what watches a node', () => {
  for (const [how, broken] of [
    ['throws', fail],
    ['rejects', reject],
  ] as const) {
    test(`a logger that ${how} is told nothing more, and the process is warned once`, async () => {
      let calls = 0;
      const error = () => {
        calls += 1;
        return broken();
      };
      const logger = guardLogger({ debug: error, info: error, warn: error, error });
      const warned = once(process, 'warning');
      logger.error({}, 'first');
      assert.match(String((await warned)[0]), FAILED);
      logger.warn({}, 'second');
      assert.equal(calls, 1);
    });

    test(`a listener that ${how} is told nothing more`, async () => {
      let calls = 0;
      const tell = guardListener(() => {
        calls += 1;
        return broken();
      });
      const warned = once(process, 'warning');
      tell('first');
      assert.match(String((await warned)[0]), FAILED);
      tell('second');
      assert.equal(calls, 1);
    });

    test(`a logger and an observer that ${how} stop no node`, async () => {
      const warnings = on(process, 'warning');
      const counter = new MemStateMachine({ initialState: () => ({ count: 0 }), apply: (state) => ++state.count });
      const node = await new ConsensusNodeBuilder(1, 'node-1')
        .withLogger({ debug: broken, info: broken, warn: broken, error: broken })
        .withObserver({ count: broken, record: broken })
        .buildWith(new MemStorage(), counter, new MemHub().network('node-1'));
      await node.bootstrap();
      await node.propose('add');
      const told = [await warnings.next(), await warnings.next()].map(({ value }) => String(value[0]));
      assert.deepEqual(told.map((text) => /the (\w+) given/.exec(text)?.[1]).sort(), ['logger', 'observer']);
      await warnings.return?.();
      for (const text of told) {
        assert.match(text, FAILED);
      }
      assert.equal(await node.propose('add'), 2);
      await node.shutdown();
    });
  }

  test('methods are called on their own object, as classes need it', () => {
    class Counts {
      readonly names: string[] = [];
      count(name: string): void {
        this.names.push(name);
      }
      record(name: string): void {
        this.names.push(name);
      }
    }
    const counts = new Counts();
    const observer = guardObserver(counts);
    observer.count('append.sent', 1);
    observer.record('persist.ms', 2);
    assert.deepEqual(counts.names, ['append.sent', 'persist.ms']);
  });
});

test('the default logger names the cause, once, in one line', (t) => {
  const { mock } = t.mock.method(process.stderr, 'write', () => true);
  consoleLogger.error({ error: new Error('no space') }, 'the node stopped after a fatal error');
  consoleLogger.warn({ error: new Error('reset') }, 'node 2: reset');
  consoleLogger.warn({ reason: 'wrong\ntoken' }, 'refused');
  assert.deepEqual(
    mock.calls.map((call) => call.arguments[0]),
    ['the node stopped after a fatal error: no space\n', 'node 2: reset\n', 'refused: wrong token\n'],
  );
});

test('a subscriber in the process hears the events of its nodes', async (t) => {
  const heard: unknown[] = [];
  const listener = (message: unknown): void => void heard.push(message);
  subscribe('zlayer-consensus:event', listener);
  t.after(() => unsubscribe('zlayer-consensus:event', listener));
  const cluster = await startCluster(t, { ids: [7] });
  await cluster.stop(7);
  assert.deepEqual(heard.at(-1), { nodeId: 7, event: { type: 'stopped', error: null } });
});
