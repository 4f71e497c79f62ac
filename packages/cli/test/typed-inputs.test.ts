/** The commands take arguments and files as people type and save them, or name what is wrong. */
import assert from 'node:assert/strict';
import { readdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { equivalentForms, utf16 } from '../../../test/support/saved-forms.ts';
import { temporaryDirectory } from '../../../test/support/temporary-directory.ts';
import { makeCertificate } from '../../consensus/test/adapters/network/http/self-signed.ts';
import { readConnection } from '../src/cluster-client.ts';
import { parseIds } from '../src/options.ts';
import { parseInput } from '../src/query-input.ts';
import { runCommand } from './fake-terminal.ts';

test('credentials and the URL are read as people save and type them', (t) => {
  const directory = temporaryDirectory(t);
  const [tokenFile, pem] = [join(directory, 'token'), join(directory, 'all.pem')];
  const { cert, key } = makeCertificate('operator');
  const token = 'a-secret-of-16-characters';
  const read = () => readConnection({ url: ' HTTPS://127.0.0.1:1\r', tokenFile, ca: pem, cert: pem, key: pem });
  const pems = equivalentForms(cert.trimEnd() + key);
  for (const [form, tokens] of Object.entries(equivalentForms(`#withdrawn-${token}\n${token}\n`))) {
    writeFileSync(tokenFile, tokens);
    writeFileSync(pem, pems[form] ?? '');
    const { url, ...credentials } = read();
    assert.deepEqual(
      [url.origin, credentials],
      ['https://127.0.0.1:1', { token, certificates: { ca: cert, cert, key } }],
    );
  }
  writeFileSync(pem, utf16(cert));
  assert.throws(read, /--ca .*all\.pem.*UTF-16/);
  writeFileSync(tokenFile, utf16(token));
  assert.throws(read, /--token-file .*UTF-16/);
});

test('IDs may have white space around them, but none may be missing', () => {
  assert.deepEqual(parseIds(' 1, 2\r'), [1, 2]);
  for (const text of ['', ' ', '1,,2']) {
    assert.throws(() => parseIds(text), { code: 'commander.invalidArgument', message: /empty/ });
  }
});

test('the input of a query may come from a file, as people save it', () => {
  for (const text of Object.values(equivalentForms('{\n"id": 7\n}\n'))) {
    assert.deepEqual(parseInput(text), { id: 7 });
  }
});

test('no command creates a path with stray white space', async (t) => {
  const directory = temporaryDirectory(t);
  for (const args of [
    ['certificates', '--node', '1=a, b', '--to'],
    ['backup', '--to'],
    ['backup', '--into'],
    ['groups', 'backup', '--url', '127.0.0.1:1'],
  ]) {
    const { errors } = await runCommand([...args, join(directory, 'out\r')]);
    assert.match(errors, /(--to|--into|'directory').*begins or ends with white space/s);
  }
  assert.deepEqual(readdirSync(directory), []);
});

test('no command records a cluster name with white space around it', async (t) => {
  const directory = temporaryDirectory(t);
  for (const args of [
    ['certificates', '--node', '1=a'],
    ['restore', join(directory, 'backup'), '--id', '1', '--address', '127.0.0.1:1'],
  ]) {
    for (const name of ['shop\r', ' shop', '\ufeffshop']) {
      const { errors } = await runCommand([...args, '--to', directory, '--cluster-name', name]);
      assert.match(errors, /--cluster-name.*must not begin or end with white space/s);
    }
  }
  assert.deepEqual(readdirSync(directory), []);
});
