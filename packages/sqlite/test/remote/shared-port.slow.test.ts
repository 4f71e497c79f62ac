/** Clients that share the port for SQL must not stall each other. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Turns } from '../../src/remote/statement-limits.ts';
import { codesOf, pipeline, serveAlone, textsIn } from './support.ts';

test('a withdrawn credential loses its transaction, so that others can write', async (t) => {
  const [first, second] = ['the-first-secret-token', 'the-second-secret-token'];
  let accepted = first;
  const credentials = { deploy: { role: 'write', token: () => accepted } } as const;
  const access = { authToken: 'the-secret-of-the-nodes', credentials };
  const { database, url } = await serveAlone(t, { migrationCredentials: ['deploy'] }, access);
  const open = await pipeline(url, ['BEGIN IMMEDIATE', "INSERT INTO item (text) VALUES ('lost')"], { token: first });
  assert.deepEqual(codesOf(open), ['OK', 'OK']);
  accepted = second;
  await database.exec("INSERT INTO item (text) VALUES ('kept')");
  assert.deepEqual(await textsIn(database), ['kept']);
});

test('a caller that was refused gets a turn, although another uses up every turn first', async (t) => {
  let nowMs = 0;
  t.mock.method(performance, 'now', () => nowMs);
  const turns = new Turns();
  let longCount = 0;
  const runLong = async (): Promise<void> => {
    for (; longCount < 20; longCount += 1) {
      await turns.run(() => {
        nowMs += 100;
        return [];
      });
    }
  };
  const long = runLong();
  const countBefore = await turns.repeat(async (tryRun) => {
    // A read takes more steps to begin than the next statement of a transaction does.
    await Promise.resolve().then().then().then();
    return tryRun(() => longCount);
  });
  assert.ok(countBefore <= 3, `${countBefore} long statements came first`);
  await long;
});
