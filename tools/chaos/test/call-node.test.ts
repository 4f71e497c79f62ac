import assert from 'node:assert/strict';
import { once } from 'node:events';
import { Agent, createServer, type RequestListener, type Server } from 'node:http';
import type { AddressInfo } from 'node:net';
import { describe, test } from 'node:test';
import { type CallOutcome, callNode } from '../client/call-node.ts';
import type { OperationRequest, OperationResponse } from '../client/protocol.ts';

const OPERATION: OperationRequest = {
  id: 1,
  input: { type: 'put', key: 'a', value: 1 },
  level: 'linearizable',
};

const TIMEOUT_MS = 20_000;

async function listen(handler: RequestListener): Promise<{ readonly server: Server; readonly port: number }> {
  const server = createServer(handler).listen(0, '127.0.0.1');
  await once(server, 'listening');
  // Safe: the server listens on a TCP port.
  return { server, port: (server.address() as AddressInfo).port };
}

async function outcomeOf(handler: RequestListener): Promise<CallOutcome> {
  const { server, port } = await listen(handler);
  const agent = new Agent({ keepAlive: true });
  try {
    const target = { slot: 0, nodeId: 7, host: '127.0.0.1', port };
    return await callNode(OPERATION, { agent, target, run: '1-2', timeoutMs: TIMEOUT_MS });
  } finally {
    agent.destroy();
    server.closeAllConnections();
    server.close();
  }
}

async function answered(answer: OperationResponse): Promise<CallOutcome> {
  return await outcomeOf((_, response) => response.end(JSON.stringify(answer)));
}

function failure(code: string, retry: string): OperationResponse {
  return { type: 'error', code, retry, message: '' };
}

describe('callNode', { timeout: 30_000 }, () => {
  test('returns the output, and addresses the request to one node of one run', async () => {
    const paths: (string | undefined)[] = [];
    const outcome = await outcomeOf((request, response) => {
      paths.push(request.url);
      response.end(JSON.stringify({ type: 'ok', output: [['a', 1]] } satisfies OperationResponse));
    });
    assert.deepEqual(outcome, { type: 'ok', output: [['a', 1]] });
    assert.deepEqual(paths, ['/1-2/7']);
  });

  test('reports failed for errors that are safe to retry or documented as not applied', async () => {
    for (const [code, retry] of [
      ['NOT_LEADER', 'safe'],
      ['TIMEOUT', 'safe'],
      ['FATAL', 'never'],
      ['STOPPED', 'never'],
    ] as const) {
      assert.deepEqual(await answered(failure(code, retry)), { type: 'failed', code });
    }
  });

  test('reports unknown for all other errors', async () => {
    for (const [code, retry] of [
      ['INDETERMINATE', 'unsafe'],
      ['INTERNAL', 'unsafe'],
      ['STORAGE', 'never'],
    ] as const) {
      assert.deepEqual(await answered(failure(code, retry)), { type: 'unknown', code });
    }
  });

  test('reports failed if another process has taken over the port', async () => {
    const outcome = await outcomeOf((_, response) => response.writeHead(404).end());
    assert.deepEqual(outcome, { type: 'failed', code: 'ANOTHER_PROCESS' });
  });

  test('reports failed if the connection is refused', async () => {
    const { server, port } = await listen(() => undefined);
    server.close();
    await once(server, 'close');
    const target = { slot: 0, nodeId: 7, host: '127.0.0.1', port };
    const agent = new Agent();
    assert.deepEqual(await callNode(OPERATION, { agent, target, run: '1-2' }), {
      type: 'failed',
      code: 'ECONNREFUSED',
    });
  });

  test('reports unknown if the connection breaks before the response', async () => {
    const outcome = await outcomeOf((request) => request.socket.destroy());
    assert.deepEqual(outcome, { type: 'unknown', code: 'ECONNRESET' });
  });

  test('reports unknown if the response is truncated', async () => {
    const outcome = await outcomeOf((_, response) => {
      response.writeHead(200, { 'content-length': '100' });
      response.write('{"type":', () => response.destroy());
    });
    assert.equal(outcome.type, 'unknown');
  });

  test('reports unknown on timeout', async (t) => {
    // A timeout before the connection exists would be reported as failed.
    t.mock.timers.enable({ apis: ['setTimeout'] });
    const outcome = await outcomeOf(() => t.mock.timers.tick(TIMEOUT_MS));
    assert.deepEqual(outcome, { type: 'unknown', code: 'CLIENT_TIMEOUT' });
  });
});
