import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import {
  formatEvent,
  formatHistory,
  type HistoryEvent,
  HistoryRecorder,
  operationsOf,
  parseHistory,
} from '../../src/linearizability/history.ts';

const invoke = (id: number, at: number): HistoryEvent<string, string> => {
  return { type: 'invoke', id, at, process: `p${id}`, input: `asked ${id}` };
};

describe('HistoryRecorder', () => {
  test('pairs calls with their outcomes', () => {
    let now = 100;
    const recorder = new HistoryRecorder<string, string>({ now: () => now });
    const first = recorder.invoke('a', 'one');
    now = 105;
    const second = recorder.invoke('b', 'two');
    const third = recorder.invoke('c', 'three');
    recorder.invoke('d', 'four');
    now = 110;
    first.ok('done');
    second.fail();
    third.unknown();
    const call = { process: 'a', input: 'one', callAt: 100 };
    const [ok, failed, unknown, open] = recorder.operations();
    assert.deepEqual(ok, { ...call, type: 'ok', output: 'done', returnAt: 110 });
    assert.deepEqual([failed?.type, unknown?.type, open?.type], ['failed', 'unknown', 'unknown']);
    assert.deepEqual([failed?.process, unknown?.input, open?.process], ['b', 'three', 'd']);
  });

  test('assigns strictly increasing times, even if the clock stalls or goes backwards', () => {
    let now = 7;
    const recorder = new HistoryRecorder<string, string>({ now: () => now });
    const operations = [1, 2, 3].map((n) => recorder.invoke(n, 'x'));
    now = 6;
    for (const operation of operations) {
      operation.ok('y');
    }
    const times = recorder.events.map(({ at }) => at);
    assert.ok(times.every((at, index) => index === 0 || at > (times[index - 1] ?? 0)));
    assert.ok(times.every((at) => at >= 7 && at < 7.1));
  });

  test('numbers events if there is no clock', () => {
    const recorder = new HistoryRecorder<string, string>();
    recorder.invoke(1, 'x').ok('y');
    recorder.invoke(1, 'x').ok('y');
    assert.deepEqual(
      recorder.events.map(({ at }) => at),
      [0, 1, 2, 3],
    );
  });

  test('throws if an operation ends twice', () => {
    const recorder = new HistoryRecorder<string, string>();
    const operation = recorder.invoke('a', 'x');
    operation.unknown();
    assert.throws(() => operation.ok('y'), {
      name: 'TypeError',
      message: /operation 0 of process a has already ended/,
    });
    assert.equal(recorder.events.length, 2);
  });

  test('passes each event to onEvent immediately', () => {
    const lines: string[] = [];
    const recorder = new HistoryRecorder<string, string>({ onEvent: (event) => lines.push(`${formatEvent(event)}\n`) });
    recorder.invoke('a', 'line\nbreak').ok('"quoted"');
    recorder.invoke('b', 'x').fail();
    recorder.invoke('c', 'x');
    assert.equal(lines.join(''), recorder.toJsonLines());
    assert.equal(lines.length, 5);
    assert.deepEqual(operationsOf(parseHistory(lines.join(''))), recorder.operations());
  });
});

describe('parseHistory and operationsOf', () => {
  test('reads a history as other programs save it, with its last event', () => {
    const all = [invoke(0, 1), invoke(1, 2)];
    const text = formatHistory(all);
    const forms = [
      text.trimEnd(),
      `\uFEFF${text}`,
      `${text}\n`.replaceAll('\n', '\r\n'),
      text.replaceAll('\n', ' \n '),
    ];
    for (const form of [...forms, text.replaceAll('\n', '\r'), `${text}\0\0\0`]) {
      assert.deepEqual(parseHistory(form), all);
    }
    assert.throws(() => parseHistory(`${text}{"type":"OK"}`), /line 3 of the history is not an event/);
    for (const form of [text, `\uFEFF${text}`, formatEvent(invoke(0, 1))]) {
      assert.throws(() => parseHistory(Buffer.from(form, 'utf16le').toString()), /in UTF-16/);
      assert.throws(() => parseHistory(Buffer.from(form, 'utf16le').swap16().toString()), /in UTF-16/);
    }
  });

  const events: readonly HistoryEvent<string, string>[] = [
    invoke(0, 1),
    invoke(1, 2),
    { type: 'ok', id: 0, at: 3, output: 'y' },
    { type: 'unknown', id: 1, at: 4 },
  ];

  test('read what formatHistory wrote', () => {
    assert.deepEqual(parseHistory(formatHistory(events)), events);
    assert.deepEqual(parseHistory(''), []);
  });

  test('ignore an incomplete last line', () => {
    const text = formatHistory(events);
    for (let length = text.length - 2; length > text.length - 20; length -= 1) {
      assert.deepEqual(parseHistory(text.slice(0, length)), events.slice(0, 3));
    }
  });

  test('report the number of the first invalid line', () => {
    const bad = ['nonsense', '{}', '[]', 'null', '{"type":"ok","id":"1","at":1}', '{"type":"invoke","id":1,"at":2}'];
    for (const line of bad) {
      assert.throws(() => parseHistory(`${formatEvent(invoke(0, 1))}\n${line}\n`), {
        name: 'SyntaxError',
        message: /line 2 of the history is not an event/,
      });
    }
  });

  test('reject start and end events that do not match', () => {
    const end = { type: 'ok' as const, id: 0, at: 5, output: 'y' };
    assert.throws(() => operationsOf([end]), /operation 0 was never called/);
    assert.throws(() => operationsOf([invoke(0, 1), end, end]), /operation 0 ends twice/);
    assert.throws(() => operationsOf([invoke(0, 1), invoke(0, 2)]), /operation 0 is called twice/);
  });
});
