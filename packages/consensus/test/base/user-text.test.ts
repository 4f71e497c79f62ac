import assert from 'node:assert/strict';
import { test } from 'node:test';
import { decodeText, splitList, unknownVariables } from '../../src/base/user-text.ts';

test('UTF-8 is decoded as it is, without its byte order mark', () => {
  for (const text of ['', 'Zürich\r\n', ' a \uFFFD']) {
    assert.equal(decodeText('a.txt', Buffer.from(text)), text);
    assert.equal(decodeText('a.txt', Buffer.from(`\uFEFF${text}`)), text);
  }
});

test('any other encoding is refused with the input, the line and the cause', () => {
  const utf16 = (text: string): Buffer => Buffer.from(text, 'utf16le');
  const cases = [
    [Buffer.from('a\nZürich', 'latin1'), 'line 2 has an invalid byte'],
    [Buffer.from('ü').subarray(0, 1), 'line 1 has an invalid byte'],
    [utf16('\uFEFFa\n'), 'line 1 has the byte order mark of UTF-16'],
    [utf16('\uFEFFa\n').swap16(), 'line 1 has the byte order mark of UTF-16'],
    [Buffer.concat([Buffer.from('a\nb\n'), utf16('c\n')]), 'line 3 has a NUL byte, as in UTF-16 or a binary file'],
  ] as const;
  for (const [bytes, cause] of cases) {
    assert.throws(() => decodeText('a.txt', bytes), { message: `a.txt is not UTF-8 text: ${cause}; save it as UTF-8` });
  }
});

test('the items of a list are trimmed, and none may be empty', () => {
  assert.deepEqual(splitList('--peers', '\uFEFF a:1 , b c\r\n'), ['a:1', 'b c']);
  assert.deepEqual(splitList('--peers', ' \r'), []);
  assert.throws(() => splitList('--peers', 'a, ,b'), /--peers has an empty item at position 2/);
  assert.throws(() => splitList('--peers', 'a,'), /--peers has an empty item at position 2/);
});

test('an unknown variable with the prefix is reported, unless Kubernetes defines it for a service', () => {
  const ofServices = {
    APP_SERVICE_HOST: '10.0.0.1',
    APP_DB_SERVICE_PORT: '80',
    APP_SERVICE_PORT_SQL_TLS: '80',
    APP_DB_PORT: 'tcp://10.0.0.1:80',
    APP_PORT_80_TCP: 'tcp://10.0.0.1:80',
    APP_PORT_80_TCP_PROTO: 'tcp',
    APP_PORT_80_UDP_PORT: '80',
    APP_PORT_80_TCP_ADDR: '10.0.0.1',
  };
  const typed = { APP_ID: '1', APP_PORT: '80', app_id: '1', '\uFEFFAPP_ID': '1', APP_IDS: '', APPLE: '1' };
  const unknown = unknownVariables({ ...ofServices, ...typed }, 'APP_', ['APP_ID']);
  assert.deepEqual(unknown, ['APP_PORT', 'app_id', '\\ufeffAPP_ID', 'APP_IDS']);
});
