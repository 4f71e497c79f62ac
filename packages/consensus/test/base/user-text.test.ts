import assert from 'node:assert/strict';
import { test } from 'node:test';
import { decodeText, splitList, unknownVariables } from '../../src/base/user-text.ts';

test('UTF-8 is decoded as it is, without its byte order mark', () => {
  for (const text of ['', 'Zürich\r\n', ' a \uFFFD']) {
    assert.equal(decodeText('a.txt', Buffer.from(text)), text);
    assert.equal(decodeText('a.txt', Buffer.from(`\uFEFF${text}`)), text);
  }
});

test('any other encoding is refused with the input and the remedy', () => {
  const utf16 = (text: string): Buffer => Buffer.from(text, 'utf16le');
  for (const bytes of [
    Buffer.from('a\nZürich', 'latin1'),
    Buffer.from('ü').subarray(0, 1),
    utf16('\uFEFFa\n'),
    utf16('\uFEFFa\n').swap16(),
    Buffer.concat([Buffer.from('a\nb\n'), utf16('c\n')]),
  ]) {
    assert.throws(() => decodeText('a.txt', bytes), /^TypeError: a\.txt is not UTF-8 text.*; save it as UTF-8$/);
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
