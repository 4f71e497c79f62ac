/** Tests tracing against the real OpenTelemetry API, with a minimal provider. */
import assert from 'node:assert/strict';
import { AsyncLocalStorage } from 'node:async_hooks';
import { test } from 'node:test';
import type { Context, Span, SpanContext, TextMapPropagator } from '@opentelemetry/api';
import * as openTelemetry from '@opentelemetry/api';
import { freeAddresses } from '../../../../test/support/free-addresses.ts';
import { MemLogStore } from '../../src/adapters/storage/memory/mem-storage.ts';
import { appBuilder } from '../../src/app/index.ts';
import { ConsensusClient } from '../../src/client/index.ts';
import { startNode } from '../../src/index.ts';
import { traceRequests } from '../../src/operations/index.ts';
import { addressOf, type KvRequest, type KvResponse, SILENT, startCluster } from '../support/cluster.ts';

const { context, propagation, ROOT_CONTEXT, trace } = openTelemetry;

interface EndedSpan {
  readonly name: string;
  readonly node: unknown;
  readonly parent: string | undefined;
  readonly id: string;
  readonly isFailed: boolean;
}

/** Collects spans as they end. */
function collect(): readonly EndedSpan[] {
  const storage = new AsyncLocalStorage<Context>();
  const ended: EndedSpan[] = [];
  let count = 0;
  context.setGlobalContextManager({
    active: () => storage.getStore() ?? ROOT_CONTEXT,
    with: (active, work, self, ...args) => storage.run(active, () => work.call(self as never, ...args)),
    bind: (_active, target) => target,
    enable: () => context as never,
    disable: () => context as never,
  });
  const propagator: TextMapPropagator<Record<string, string>> = {
    inject(active, carrier) {
      const id = trace.getSpanContext(active)?.spanId;
      if (id !== undefined) {
        carrier['traceparent'] = id;
      }
    },
    extract: (active, { traceparent = '' }) => trace.setSpanContext(active, spanContext(traceparent)),
    fields: () => ['traceparent'],
  };
  propagation.setGlobalPropagator(propagator);
  trace.setGlobalTracerProvider({
    getTracer: () => ({
      startSpan(name, options, parent = context.active()) {
        count += 1;
        const id = `${count}`;
        let isFailed = false;
        const span = {
          spanContext: () => spanContext(id),
          recordException: () => undefined,
          setStatus: () => {
            isFailed = true;
          },
          end: () => {
            const node = options?.attributes?.['zlayer.consensus.node'];
            ended.push({ name, node, parent: trace.getSpanContext(parent)?.spanId, id, isFailed });
          },
        };
        return span as unknown as Span;
      },
      startActiveSpan: () => assert.fail('it is not used'),
    }),
  });
  return ended;
}

function spanContext(spanId: string): SpanContext {
  return { traceId: '1', spanId, traceFlags: 1 };
}

// The API takes one collector for the whole process.
const ended = collect();

test('traces a forwarded request with one span on each of the two nodes', async (t) => {
  const cluster = await startCluster(t, { ids: [1, 2] });
  const stops = cluster.ids.map((id) => traceRequests(cluster.node(id), openTelemetry));
  assert.equal(await cluster.node(2).propose({ key: 'a', value: 1 }), null);
  const [there, here] = ended;
  assert.deepEqual(there, { name: 'zlayer.consensus.append', node: 1, parent: here?.id, id: '2', isFailed: false });
  assert.deepEqual(here, { name: 'zlayer.consensus.propose', node: 2, parent: undefined, id: '1', isFailed: false });
  // A session request on the leader is not forwarded.
  assert.equal(await cluster.node(1).session().propose({ key: 'a', value: 2 }), 1);
  assert.deepEqual(
    ended.slice(2).map(({ name, node }) => [name, node]),
    [
      ['zlayer.consensus.propose', 1],
      ['zlayer.consensus.propose', 1],
    ],
  );
  await cluster.stop(1);
  await assert.rejects(cluster.node(2).propose({ key: 'a', value: 3 }, { timeoutMs: 50 }));
  assert.equal(ended.at(-1)?.isFailed, true);
  const before = ended.length;
  stops.map((stop) => stop());
  await assert.rejects(cluster.node(2).propose({ key: 'a', value: 3 }, { timeoutMs: 50 }));
  assert.equal(ended.length, before);
});

test('lets concurrent requests on the leader share a log entry', async (t) => {
  const node = (await startCluster(t, { ids: [1] })).node(1);
  traceRequests(node, openTelemetry);
  const appending = t.mock.method(MemLogStore.prototype, 'append');
  await Promise.all([1, 2, 3].map((value) => node.propose({ key: 'a', value })));
  const counts = appending.mock.calls.flatMap(({ arguments: [entries] }) => entries.map(({ count }) => count));
  assert.deepEqual(counts, [3]);
});

test("traces a client's request together with the node's span", async (t) => {
  const before = ended.length;
  const cluster = await startCluster(t, { ids: [1] });
  const client = new ConsensusClient<KvRequest, KvResponse>({
    endpoints: [addressOf(1)],
    clusterName: 'test',
    network: cluster.hub.network('client:1'),
    ...cluster.ports,
  });
  t.after(() => client.close());
  traceRequests(cluster.node(1), openTelemetry);
  traceRequests(client, openTelemetry);
  await client.propose({ key: 'a', value: 1 });
  const [there, here] = ended.slice(before);
  assert.deepEqual(
    [there?.name, there?.node, there?.parent, here?.name, here?.node, here?.parent],
    ['zlayer.consensus.append', 1, here?.id, 'zlayer.consensus.propose', undefined, undefined],
  );
});

test('names the command in a span around its proposal, on a node and on a client', async (t) => {
  const { command, define } = appBuilder((): number[] => []);
  const app = define({ commands: { topUp: command({ run: (amounts) => amounts.push(1) }) } });
  const [address = ''] = await freeAddresses(1);
  const node = await startNode({ id: 1, address, peers: [address], directory: null, logger: SILENT, app });
  const client = new ConsensusClient({ endpoints: [address] });
  t.after(() => client.close().then(() => node.shutdown()));
  for (const [traced, { commands }] of [
    [node, node],
    [client, client.app<typeof app>()],
  ] as const) {
    const stop = traceRequests(traced, openTelemetry);
    await commands.topUp();
    stop();
    const [inner, outer] = ended.slice(-2);
    assert.deepEqual(
      [outer?.name, inner?.name, inner?.parent],
      ['zlayer.consensus.command topUp', 'zlayer.consensus.propose', outer?.id],
    );
  }
});
