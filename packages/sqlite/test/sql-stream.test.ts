import assert from 'node:assert/strict';
import { Readable } from 'node:stream';
import { test } from 'node:test';
import { decodeSqlStream } from '../src/sql/sql-source.ts';

/** Decodes the bytes in one chunk, and in chunks of one byte. */
function decodings(bytes: Buffer): readonly (() => Promise<string>)[] {
  return [[bytes], Array.from(bytes, (byte) => Buffer.of(byte))].map(
    (chunks) => async () => (await Array.fromAsync(decodeSqlStream('input', Readable.from(chunks)))).join(''),
  );
}

test('a script is refused if a comment that ends with CR alone hides a line', async () => {
  for (const script of ['-- note\rSELECT 1;\r', 'SELECT 1;\n-- a; b\rSELECT 2', 'SELECT 1 -- a\r, 2;\n']) {
    for (const decode of decodings(Buffer.from(script))) {
      await assert.rejects(decode, /ends a -- comment with CR alone/);
    }
  }
});

test('a script keeps a CR that hides nothing, and U+FFFD', async () => {
  for (const script of [
    'SELECT 1;\rSELECT 2; -- end\r',
    "SELECT ';\n-- a\rb', '\ufffd😀';",
    '/* a;\n-- b\rc */ -- d\r\n1;',
  ]) {
    for (const decode of decodings(Buffer.from(script))) {
      assert.equal(await decode(), script);
    }
  }
});

test('only the comments of a script may be in a legacy encoding', async () => {
  for (const decode of decodings(Buffer.from('-- Zürich\nSELECT /* a;\nü */ 1;', 'latin1'))) {
    assert.equal(await decode(), '-- Z\ufffdrich\nSELECT /* a;\n\ufffd */ 1;');
  }
  for (const decode of decodings(Buffer.from("-- Zürich\nSELECT ';\n-- Zürich';", 'latin1'))) {
    await assert.rejects(decode, /is not UTF-8 text/);
  }
});
