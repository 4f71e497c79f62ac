// Starts five hosts as processes, on free ports and with a temporary directory.
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtemp, rm } from 'node:fs/promises';
import { type AddressInfo, createServer } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { type TestContext, test } from 'node:test';
import type { Message } from './room.ts';

const IDS = [1, 2, 3, 4, 5];

test('every host pushes every message of a room, and none of another room', { timeout: 120_000 }, async (t) => {
  const urls = await startHosts(t);
  const browsers = await Promise.all(urls.map((url) => fetch(`${url}/rooms/lobby/events`)));
  const texts = Array.from({ length: 20 }, (_, index) => `message ${index + 1}`);
  await post(`${urls[0]}/rooms/kitchen`, 'elsewhere');
  for (const [index, text] of texts.entries()) {
    await post(`${urls[index % urls.length]}/rooms/lobby`, text);
  }
  for (const [index, browser] of browsers.entries()) {
    const received = await textsUntil(browser, 'message 20');
    t.diagnostic(`host ${index + 1} pushed ${received.length} of ${texts.length} messages`);
    assert.deepEqual(received, texts);
  }
});

async function post(room: string, text: string): Promise<void> {
  const body = JSON.stringify({ author: 'Ada', text });
  const response = await fetch(`${room}/messages`, {
    method: 'POST',
    headers: { 'content-type': 'application/json' },
    body,
  });
  assert.equal(response.status, 200, await response.text());
}

/** Reads server-sent events until one has the message `last`, and returns the texts in that event. */
async function textsUntil({ body }: Response, last: string): Promise<string[]> {
  assert.ok(body !== null);
  let received = '';
  for await (const chunk of body) {
    received += Buffer.from(chunk).toString();
    const data = received.match(/(?<=^data: ).*(?=\n)/gm)?.at(-1) ?? '[]';
    const messages: Message[] = JSON.parse(data);
    const texts = messages.map(({ text }) => text);
    if (texts.includes(last)) return texts;
  }
  assert.fail('the events have ended');
}

/** Resolves with the URLs of the hosts. */
async function startHosts(t: TestContext): Promise<string[]> {
  const servers = IDS.map(() => createServer().listen(0, '127.0.0.1'));
  await Promise.all(servers.map((server) => once(server, 'listening')));
  const peers = servers.map((server) => `127.0.0.1:${(server.address() as AddressInfo).port}`);
  await Promise.all(servers.map((server) => once(server.close(), 'close')));
  const directory = await mkdtemp(join(tmpdir(), 'chat-'));
  const env = { ...process.env, PEERS: peers.join(), PORT: '0', DATA: directory };
  const hosts = IDS.map((id) =>
    spawn(process.execPath, [join(import.meta.dirname, 'server.ts'), String(id)], {
      env,
      stdio: ['ignore', 'pipe', 'inherit'],
    }),
  );
  t.after(async () => {
    await Promise.all(hosts.map((host) => host.kill('SIGKILL') && once(host, 'exit')));
    await rm(directory, { recursive: true });
  });
  const lines = await Promise.all(hosts.map(({ stdout }) => once(createInterface({ input: stdout }), 'line')));
  return lines.map(([line]) => line.split(' ').at(-1));
}
