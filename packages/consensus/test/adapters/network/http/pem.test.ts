import assert from 'node:assert/strict';
import { createPrivateKey, X509Certificate } from 'node:crypto';
import { once } from 'node:events';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { connect, createServer, type SecureContextOptions } from 'node:tls';
import { equivalentForms, utf16 } from '../../../../../../test/support/saved-forms.ts';
import { temporaryDirectory } from '../../../../../../test/support/temporary-directory.ts';
import { readPemFile } from '../../../../src/adapters/network/http/pem.ts';
import { checkedTls, readClientTls, readTls, TlsRotation } from '../../../../src/adapters/network/http/tls.ts';
import { SILENT } from '../../../support/cluster.ts';
import { FakeTime } from '../../../support/fake-time.ts';
import { type Certificate, makeCertificate } from './self-signed.ts';

const [first, second] = [makeCertificate('first'), makeCertificate('second')];
const BOTH = first.cert + second.cert;

function saved(t: TestContext, content: string | Buffer): string {
  const path = join(temporaryDirectory(t), 'file.pem');
  writeFileSync(path, content);
  return path;
}

/** Asks OpenSSL whether a client with these options trusts a server. */
async function trusts(t: TestContext, options: SecureContextOptions, own: Certificate): Promise<boolean> {
  const server = createServer(own, (socket) => socket.on('error', () => undefined)).listen(0, '127.0.0.1');
  t.after(() => server.close());
  await once(server, 'listening');
  const { port } = Object(server.address());
  const client = connect({ ...options, host: '127.0.0.1', port, rejectUnauthorized: false });
  await once(client, 'secureConnect');
  client.destroy();
  return client.authorized;
}

const VALID = {
  ...equivalentForms(BOTH),
  'joined files': first.cert.trimEnd() + second.cert,
  'joined files with byte order marks': `\uFEFF${first.cert}\n\uFEFF${second.cert}`,
  'spaces for newlines': BOTH.replaceAll('\n', ' '),
  'comments and a key': `subject=Zürich\n-----\n${first.cert}${first.key}## second\n${second.cert}`,
  parameters: `${BOTH}-----BEGIN X9.42 DH PARAMETERS-----\nAAAA\n-----END X9.42 DH PARAMETERS-----\n`,
  'TRUSTED CERTIFICATE': BOTH.replaceAll('CERTIFICATE', 'TRUSTED CERTIFICATE'),
};

for (const [form, ca] of Object.entries(VALID)) {
  test(`both authorities are trusted, in a file or as text: ${form}`, async (t) => {
    const options = checkedTls({ caFile: saved(t, ca) });
    assert.deepEqual([await trusts(t, options, first), await trusts(t, options, second)], [true, true]);
    for (const given of [ca, Buffer.from(ca), [ca]]) {
      assert.deepEqual(checkedTls({ ca: given }), options);
    }
  });
}

test('any text in any encoding may stand between the blocks', (t) => {
  const comments = [
    'friendlyName: Z\xfcrich\n',
    '\0',
    '-----begin of node 1-----\n',
    '-----END OF CERTIFICATE 1-----\n',
  ];
  for (const comment of comments) {
    const bytes = Buffer.from([comment, first.cert, comment, second.cert, comment].join(''), 'latin1');
    assert.deepEqual([readPemFile('--ca', saved(t, bytes), 'ca'), checkedTls({ ca: bytes }).ca], [BOTH, BOTH], comment);
  }
});

test('an authority that is commented out is not trusted', (t) => {
  assert.equal(readPemFile('--ca', saved(t, first.cert.replaceAll(/^./gm, '# $&') + second.cert), 'ca'), second.cert);
});

test('a certificate and its key are read as people save them, also if the key is encrypted', (t) => {
  const encrypted = (['sec1', 'pkcs8'] as const).map((type) =>
    String(createPrivateKey(first.key).export({ type, format: 'pem', cipher: 'aes-128-cbc', passphrase: 'open' })),
  );
  for (const key of [first.key, ...encrypted]) {
    for (const text of Object.values(equivalentForms(first.cert.trimEnd() + key))) {
      const path = saved(t, text);
      const expected = { cert: first.cert, key, passphrase: 'open' };
      assert.deepEqual(checkedTls({ certFile: path, keyFile: path, passphrase: 'open' }), expected);
      assert.deepEqual(checkedTls({ cert: text, key: Buffer.from(text), passphrase: 'open' }), expected);
    }
  }
});

const appended = (bytes: Buffer): Buffer => Buffer.concat([Buffer.from(first.cert), bytes]);

const INVALID: Record<string, readonly [string | Buffer, RegExp]> = {
  nothing: ['', /contains no PEM certificate/],
  'UTF-16': [utf16(BOTH), /UTF-16/],
  'an addition in UTF-16': [appended(utf16(second.cert)), /UTF-16/],
  'an addition in DER': [appended(new X509Certificate(second.cert).raw), /must be PEM and not DER/],
  'an addition in PKCS7': [first.cert + second.cert.replaceAll('CERTIFICATE', 'PKCS7'), /openssl pkcs7/],
  'a truncated addition': [BOTH.slice(0, -100), /incomplete or damaged PEM block at line/],
  'an addition that ends in its first line': [`${BOTH}-----BEGIN CERTIF`, /incomplete or damaged PEM block at line/],
  'a block without its beginning': [`#${BOTH}`, /incomplete or damaged PEM block at line/],
  'a missing line': [first.cert + second.cert.split('\n').toSpliced(2, 1).join('\n'), /damaged certificate, number 2/],
  'lower case': [BOTH.toLowerCase(), /damaged PEM block at line 1/],
};

for (const [form, [content, reason]] of Object.entries(INVALID)) {
  test(`authorities with ${form} are refused at a start, and never replace working ones`, (t) => {
    const source = { ...first, caFile: saved(t, BOTH) };
    const timers = new FakeTime({ immediates: 'real' });
    const rotation = new TlsRotation({ source, needsCa: true, logger: SILENT, timers });
    rotation.start(t.signal);
    const warnings = t.mock.method(process, 'emitWarning', () => undefined);
    readClientTls(source);
    writeFileSync(source.caFile, content);
    timers.tick(1000);
    assert.deepEqual([rotation.current.ca, readClientTls(source).ca], [BOTH, BOTH]);
    assert.match(String(rotation.problem), reason);
    assert.match(String(warnings.mock.calls[0]?.arguments[0]), reason);
    assert.ok(rotation.problem?.includes(source.caFile));
    assert.throws(() => checkedTls(source), { code: 'CONFIG', message: reason });
  });
}

test('a client keeps its certificate until the new one has its key, and warns once with both files', (t) => {
  const source = { certFile: saved(t, first.cert), keyFile: saved(t, first.key) };
  const warnings = t.mock.method(process, 'emitWarning', () => undefined);
  readClientTls(source);
  writeFileSync(source.certFile, second.cert);
  assert.deepEqual([readClientTls(source), readClientTls(source)], [first, first]);
  assert.throws(() => checkedTls(source), new RegExp(`cannot use ${source.certFile} with ${source.keyFile}`));
  writeFileSync(source.keyFile, second.key);
  assert.deepEqual(readClientTls(source), second);
  assert.equal(warnings.mock.callCount(), 1);
  const [message, options] = warnings.mock.calls[0]?.arguments ?? [];
  assert.match(String(message), new RegExp(`previous ones remain in use.*${source.certFile} with ${source.keyFile}`));
  assert.deepEqual(options, { code: 'CONSENSUS_TLS_INVALID' });
});

test('a key that is given in place of its path is not repeated', () => {
  assert.throws(() => readTls({ keyFile: first.key }), { message: /^keyFile names no file [^-]*$/ });
});
