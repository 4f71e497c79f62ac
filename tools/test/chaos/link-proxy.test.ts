import assert from 'node:assert/strict';
import { once } from 'node:events';
import { describe, test } from 'node:test';
import { NodeBehindProxy } from './peer-through-proxy.ts';

async function withNode(run: (node: NodeBehindProxy) => Promise<void>): Promise<void> {
  const node = new NodeBehindProxy();
  try {
    await node.open();
    await run(node);
  } finally {
    await node.close();
  }
}

/** Makes three round trips as another node, which gives undelayed bytes enough time to arrive. */
async function roundTrips(node: NodeBehindProxy, nodeId: number): Promise<void> {
  const other = await node.connect(nodeId);
  for (const text of ['one', 'two', 'three']) {
    other.send(text);
    await other.hears(text);
  }
}

describe('LinkProxy', { timeout: 30_000 }, () => {
  test('forwards bytes in both directions on an unimpaired link', async () => {
    await withNode(async (node) => {
      const peer = await node.connect(2);
      peer.send('hello');
      await peer.hears('hello');
      assert.match(node.received, /X-Zlayer-From: 2\r\n/);
    });
  });

  test('holds back bytes on a cut link until it heals, without affecting other links', async () => {
    await withNode(async (node) => {
      const peer = await node.connect(2);
      peer.send('before');
      await peer.hears('before');
      node.setLines(1, { isCut: true });
      peer.send('during');
      await roundTrips(node, 3);
      assert.ok(!node.received.includes('during'));
      node.setLines(1, {});
      await peer.hears('during');
    });
  });

  test('cuts a link in one direction only', async () => {
    await withNode(async (node) => {
      const peer = await node.connect(2);
      node.setLines(1, {}, { isCut: true });
      peer.send('lost on the way back');
      await roundTrips(node, 3);
      assert.match(node.received, /lost on the way back/);
      assert.equal(peer.heard.includes('lost on the way back'), false);
    });
  });

  test('applies the condition of a slot to later nodes in that slot', async () => {
    await withNode(async (node) => {
      node.setLines(1, { isCut: true });
      await node.connect(22);
      await roundTrips(node, 13);
      assert.equal(node.received.includes('X-Zlayer-From: 22'), false);
      assert.match(node.received, /X-Zlayer-From: 13/);
    });
  });

  test('delays both directions and preserves order', async () => {
    await withNode(async (node) => {
      const peer = await node.connect(2);
      peer.send('ready');
      await peer.hears('ready');
      node.setLines(1, { delayMs: 60, jitterMs: 20 }, { delayMs: 40 });
      const startedMs = performance.now();
      for (const text of ['a', 'b', 'c']) {
        peer.send(text);
      }
      await peer.hears('abc');
      assert.ok(performance.now() - startedMs >= 99);
    });
  });

  test('resumes a connection after a stall', async () => {
    await withNode(async (node) => {
      const peer = await node.connect(2);
      peer.send('ready');
      await peer.hears('ready');
      node.setLines(1, { stallsPerMinute: 600 });
      while (node.proxy.counts.stalls === 0) {
        peer.send('.');
        await peer.hears('.');
        peer.heard = '';
      }
      node.setLines(1, {});
      peer.send('after the stall');
      await peer.hears('after the stall');
    });
  });

  test('resets a connection', async () => {
    await withNode(async (node) => {
      const peer = await node.connect(2);
      node.setLines(1, { resetsPerMinute: 600 });
      const [error] = await once(peer.socket, 'error');
      assert.equal(error.code, 'ECONNRESET');
      assert.equal(node.proxy.counts.resets, 1);
    });
  });

  test('forwards a handshake that does not identify its sender', async () => {
    await withNode(async (node) => {
      node.setLines(1, { isCut: true });
      const stranger = await node.begin('POST /raft/handshake HTTP/1.1\r\ncontent-length: 0\r\n\r\n');
      await stranger.hears('handshake');
      assert.match(node.received, /handshake/);
    });
  });
});
