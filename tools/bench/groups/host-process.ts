/** One host of the benchmark. Arguments: id, groups, directory, the addresses of all hosts, separated by commas. */

import { createInterface } from 'node:readline';
import { setTimeout as sleep } from 'node:timers/promises';
import { memoryKind, startHost } from 'zlayer-groups';
import type { Commands } from './protocol.ts';

const [id = '', groupCount = '', directory = '', addresses = ''] = process.argv.slice(2);
const peers = addresses.split(',');
const payload = new Uint8Array(256);

const counter = memoryKind({
  initialState: () => ({ writes: 0 }),
  apply: (state, _payload: Uint8Array) => ++state.writes,
});
const host = await startHost({
  id: Number(id),
  address: peers[Number(id) - 1] ?? '',
  peers,
  directory,
  kinds: { counter },
  logger: { debug() {}, info() {}, warn() {}, error: (_fields: object, message: string) => console.error(message) },
  // As long as dragonboat waits, unless there are more groups than may be awake.
  hibernateAfterMs: Number(groupCount) > 1500 ? 1000 : 30_000,
});
const { replicas, catalogue } = host.parts;

function write(group: number): Promise<boolean> {
  return host
    .group('counter', String(group))
    .propose(payload)
    .then(
      () => true,
      () => false,
    );
}

async function inParallel(count: number, work: () => Promise<void>): Promise<void> {
  await Promise.all(Array.from({ length: count }, work));
}

const handlers: { [Name in keyof Commands]: (command: Commands[Name][0]) => Promise<Commands[Name][1]> } = {
  async touch({ groups, inFlight, limitMs }) {
    const endMs = performance.now() + limitMs;
    const result = { took: [] as number[], retries: 0 };
    const rest = groups.values();
    await inParallel(inFlight, async () => {
      for (const group of rest) {
        for (const startMs = performance.now(); performance.now() < endMs; await sleep(100)) {
          if (await write(group)) {
            result.took.push(performance.now() - startMs);
            break;
          }
          result.retries += 1;
        }
      }
    });
    return result;
  },
  async load({ groups, count, inFlight, limitMs }) {
    const endMs = performance.now() + limitMs;
    const result = { done: 0, failed: 0 };
    let next = 0;
    await inParallel(inFlight, async () => {
      while (next < count && performance.now() < endMs) {
        result[(await write(groups[next++ % groups.length] ?? 0)) ? 'done' : 'failed'] += 1;
      }
    });
    return result;
  },
  async led() {
    const leaders = [...replicas.awake.values()].filter(({ handle }) => handle.isLeader);
    return { led: leaders.map(({ group }) => Number(catalogue.state.groups.get(group)?.key)) };
  },
  async awake() {
    return { count: replicas.awake.size };
  },
  async memory() {
    globalThis.gc?.();
    await sleep(50);
    globalThis.gc?.();
    const { heapUsed, arrayBuffers } = process.memoryUsage();
    return { heap: heapUsed + arrayBuffers };
  },
};

console.log('{}');
for await (const line of createInterface({ input: process.stdin })) {
  const command = JSON.parse(line);
  console.log(JSON.stringify(await Reflect.get(handlers, command.do)(command)));
}
process.exit(0);
