import assert from 'node:assert/strict';
import { createInterface } from 'node:readline';
import { Readable } from 'node:stream';
import { test } from 'node:test';
import { type ExampleNode, startExample } from '../../support/example-nodes.ts';

/** Yields the flags of each event that a browser receives from a node. */
async function* flagsSeen({ url }: ExampleNode): AsyncGenerator<unknown, void> {
  const { body } = await fetch(`${url}/events`);
  assert.ok(body !== null);
  for await (const line of createInterface({ input: Readable.fromWeb(body) })) {
    if (line.startsWith('data: ')) {
      yield JSON.parse(line.slice('data: '.length));
    }
  }
}

function setFlag({ url }: ExampleNode, name: string, body: string): Promise<Response> {
  return fetch(`${url}/flags/${name}`, { method: 'PUT', headers: { 'content-type': 'application/json' }, body });
}

test('a flag that is changed on one node is pushed to the browsers of another, also when a node is killed', {
  timeout: 60_000,
}, async (t) => {
  const [first, second, third] = await startExample(t, 'examples/feature-flags/server.ts');
  assert.ok(first !== undefined && second !== undefined && third !== undefined);
  for (const node of [first, second, third]) {
    assert.equal(await node.nextLine(), `node ${node.id}: ${node.url}`);
  }
  assert.match(await (await fetch(first.url)).text(), /new EventSource\('\/events'\)/);

  const browser = flagsSeen(third);
  assert.deepEqual((await browser.next()).value, { 'dark-mode': false, 'new-checkout': false });
  assert.equal((await setFlag(first, 'dark-mode', 'true')).status, 200);
  assert.deepEqual((await browser.next()).value, { 'dark-mode': true, 'new-checkout': false });
  assert.equal((await setFlag(first, 'dark-mode', '"perhaps"')).status, 400);

  await first.kill();
  assert.equal((await setFlag(second, 'beta', 'true')).status, 200);
  assert.deepEqual((await browser.next()).value, { 'dark-mode': true, 'new-checkout': false, beta: true });
});
