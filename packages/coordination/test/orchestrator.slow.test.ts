import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { describe, test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import { movesFor } from '../../../examples/orchestrator/scheduler.ts';
import { freeAddresses } from '../../../test/support/free-addresses.ts';
import type { Item } from '../src/client/items.ts';

const MAIN = fileURLToPath(new URL('../../../examples/orchestrator/main.ts', import.meta.url));
const DEADLINE_MS = 120_000;

describe('the orchestrator', () => {
  test('assigns orphaned tasks to the least loaded machine and removes unwanted tasks', () => {
    const items = { 'jobs/web': '4', 'machines/1': '', 'machines/2': '' };
    const tasks = { 'tasks/web-1': '1', 'tasks/web-2': '1', 'tasks/web-3': 'gone', 'tasks/mail-1': '2' };
    const all = Object.entries({ ...items, ...tasks }).map(([key, value]): Item => {
      return { key, value: Buffer.from(value), createRevision: 2, modRevision: 2, version: 1, lease: 0n };
    });
    assert.deepEqual(Object.fromEntries(movesFor(all)), { 'mail-1': null, 'web-3': '2', 'web-4': '2' });
    assert.equal(movesFor(all.filter(({ key }) => !key.startsWith('machines/'))).size, 1);
  });

  test('runs each task on exactly one machine after the scheduler is killed', async () => {
    const program = [...process.execArgv.filter((flag) => !flag.startsWith('--test')), MAIN];
    const { stdout } = await promisify(execFile)(process.execPath, [...program, ...(await freeAddresses(3))], {
      timeout: DEADLINE_MS,
    });
    const counts = [...stdout.matchAll(/(\d+) tasks run, each on one machine/g)].map(([, count]) => Number(count));
    assert.deepEqual(counts, [6, 6, 9, 7]);
  });
});
