import assert from 'node:assert/strict';
import { test } from 'node:test';
import { parseLines } from '../src/call-file.ts';
import { formatCsv } from '../src/csv.ts';

const keysOf = (text: string): string[] => parseLines('f', Buffer.from(text), 'line').map(({ key }) => key);

test('the key of a line is the same in every release, however the file is saved', () => {
  const expected = ['line:QyWM_3g_5wNtikMDP4MK38YO:1', 'line:QyWM_3g_5wNtikMDP4MK38YO:2'];
  for (const text of ['{"a":1,"b":2}\n{"a":1,"b":2}', '\ufeff{"b":2,"a":1}\r\n \r\n{ "a": 1.0, "b": 2 }\r']) {
    assert.deepEqual(keysOf(text), expected);
  }
});

test('a line that would be misread is refused with its number', () => {
  assert.throws(() => keysOf('1\n{"id":9007199254740993}'), /f, line 2: the number 9007199254740993 would be rounded/);
  assert.throws(() => keysOf('1e999'), /would be rounded/);
  assert.throws(() => keysOf('{"$Float64Array":"00"}'), /cannot have the tag \$Float64Array/);
  assert.throws(() => keysOf('{\n"a":1}'), /line 1: .*jq -c/);
  assert.throws(() => parseLines('f', Buffer.from('1', 'utf16le'), 'line'), /not UTF-8/);
  assert.equal(keysOf(`${2 ** 63}\n0.12345678901234567\n"9007199254740993"\n{"$dictionary":{"a":1}}`).length, 4);
});

test('CSV for a terminal has one line for each row', () => {
  assert.equal(formatCsv([['a\nb', '@c']], { isTerminal: true }), `"a\\nb","'@c"\n`);
});
