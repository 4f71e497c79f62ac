import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { msgpackCodec } from 'zlayer-consensus';
import { Context } from '../src/context.ts';
import {
  formatCount,
  formatEntryRange,
  formatLogId,
  formatNodes,
  formatPayload,
  formatRole,
  formatSize,
  formatTable,
  formatTime,
  formatVoters,
  toJson,
  wrap,
} from '../src/format.ts';
import { fakeTerminal } from './fake-terminal.ts';

describe('layout', () => {
  test('aligns text left and numbers right, without trailing spaces', () => {
    const rows = [
      ['a', 1, 'x'],
      ['bcd', 12_345, ''],
    ];
    assert.deepEqual(formatTable(rows), ['  a         1  x', '  bcd  12,345']);
    assert.deepEqual(formatTable([[7, 'a']], ['id', 'name']), ['  id  name', '   7  a']);
  });

  test('repeats the headings every 200 rows, and keeps every row', () => {
    const rows = Array.from({ length: 201 }, (_, i) => [`row-${i}`]);
    const words = formatTable(rows, ['name']).join('\n').trim().split(/\s+/);
    assert.deepEqual(words, ['name', ...rows.slice(0, 200).flat(), 'name', 'row-200']);
  });

  test('wraps between words at 100 columns, and indents continuation lines', () => {
    const word = 'a'.repeat(45);
    assert.deepEqual(wrap(`${word} ${word} ${word}`, '  '), [`${word} ${word}`, `  ${word}`]);
  });

  test('uses the singular for a count of 1', () => {
    assert.deepEqual([formatCount(1, 'entry', 'entries'), formatCount(2000, 'group')], ['1 entry', '2,000 groups']);
  });
});

describe('values', () => {
  test('are formatted with suitable units', () => {
    const sizes = [0, 1023, 1024, 10_240, 1024 ** 2 * 1.5, 1024 ** 3 * 20, 1024 ** 4 * 3000].map(formatSize);
    assert.deepEqual(sizes, ['0 B', '1023 B', '1.00 KiB', '10.0 KiB', '1.50 MiB', '20.0 GiB', '3000.0 TiB']);
    assert.equal(formatTime(0), '1970-01-01 00:00:00.000Z');
    assert.equal(formatTime(Number.MAX_SAFE_INTEGER), '9007199254740991 ms');
    assert.deepEqual([formatLogId({ term: 0, index: 0 }), formatLogId({ term: 2, index: 3 })], ['none', '2:3']);
    assert.deepEqual([formatEntryRange(5, 6), formatEntryRange(5, 1005)], ['entry 5', 'entries 5 to 1,004']);
    assert.deepEqual([[1], [1, 2], [1, 2, 3]].map(formatNodes), ['node 1', 'nodes 1 and 2', 'nodes 1, 2 and 3']);
  });

  test('show voters and roles in a joint configuration', () => {
    const membership = {
      configs: [
        [1, 2],
        [2, 3],
      ],
      nodes: new Map(),
      retainRemoved: false,
    };
    assert.equal(formatVoters(membership), '1, 2 -> 2, 3');
    assert.deepEqual(
      [1, 2, 3, 4].map((id) => formatRole(membership, id)),
      ['outgoing voter', 'voter', 'incoming voter', 'learner'],
    );
  });

  test('are converted to plain data for JSON', () => {
    const value = { a: new Map([[1, { b: Uint8Array.of(1, 255) }]]), c: [null, 'd', 5, true] };
    assert.deepEqual(toJson(value), { a: [{ id: 1, b: '01ff' }], c: [null, 'd', 5, true] });
  });
});

describe('payloads', () => {
  test('are shown as a value, as text or in hex', () => {
    const { encodeRequest } = msgpackCodec<unknown, unknown>();
    assert.equal(formatPayload(encodeRequest({ a: [1, 'b'] }), 100), "{ a: [ 1, 'b' ] }");
    assert.equal(formatPayload(new TextEncoder().encode('{"a":1}'), 100), '"{\\"a\\":1}"');
    assert.equal(formatPayload(Uint8Array.of(0x61, 0x1b, 0x5b), 100), '0x611b5b');
    assert.equal(formatPayload(Uint8Array.of(0xff, 0xfe), 100), '0xfffe');
    assert.equal(formatPayload(new TextEncoder().encode('a'.repeat(50)), 10), '"aaaaaa...');
  });
});

describe('progress', () => {
  const show = (total: number, isTty: boolean): string => {
    const terminal = fakeTerminal(isTty ? { input: '' } : {});
    const { offline } = new Context({ terminal, signal: new AbortController().signal, json: false });
    for (const done of [0, total / 2, total]) {
      offline.onProgress?.({ step: 'log', done, total, unit: 'entries' });
    }
    return terminal.errors();
  };

  test('redraws one line on a terminal, and clears it at the end', () => {
    const shown = show(2_000_000, true);
    assert.match(shown, /log \[=+\] 100 % of 2,000,000 entries/);
    assert.ok(shown.endsWith('\u001b[2K'));
    assert.doesNotMatch(shown, /\n/);
  });

  test('prints plain lines if stderr is not a terminal', () => {
    assert.match(
      show(2_000_000, false),
      /^log \[-+\] 0 % of 2,000,000 entries\nlog \[=+\] 100 % of 2,000,000 entries\n$/,
    );
  });

  test('is not shown for short steps', () => {
    assert.equal(show(10, true), '');
  });
});

describe("users' text in the output", () => {
  const text = 'a\u009bb\u202ec\u{e0001}\nd\u001b';
  const escaped = String.raw`a\u009bb\u202ec\udb40\udc01\nd\u001b`;

  function run(json: boolean, use: (context: Context) => void) {
    const terminal = fakeTerminal();
    use(new Context({ terminal, signal: new AbortController().signal, json }));
    return terminal;
  }

  test('has no character that a terminal interprets, and begins no line', () => {
    const terminal = run(false, (context) => {
      context.finish({}, () => [text, ...formatTable([[text, 'é 👩‍🔧']])]);
      context.note(text);
    });
    assert.equal(terminal.output(), `${escaped}\n  ${escaped}  é 👩‍🔧\n`);
    assert.equal(terminal.errors(), `${escaped}\n`);
  });

  test('keeps its value in JSON', () => {
    const output = run(true, (context) => context.finish({ text }, () => '')).output();
    assert.equal(output, `{\n  "text": "${escaped}"\n}\n`);
    assert.deepEqual(JSON.parse(output), { text });
  });
});
