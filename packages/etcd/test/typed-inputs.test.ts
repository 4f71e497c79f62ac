/** A member takes flags, variables and files as people type and save them, or names what is wrong. */
import assert from 'node:assert/strict';
import { createPublicKey, X509Certificate } from 'node:crypto';
import { mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { SILENT_LOGGER, variableWarnings } from 'zlayer-consensus/toolkit';
import { equivalentForms, utf16 } from '../../../test/support/saved-forms.ts';
import { temporaryDirectory } from '../../../test/support/temporary-directory.ts';
import { until } from '../../../test/support/until.ts';
import { makeCertificate } from '../../consensus/test/adapters/network/http/self-signed.ts';
import { readFlags } from '../src/cli/flags.ts';
import { jsonWebTokens } from '../src/member/auth/tokens.ts';
import { checkWhiteSpace, resolveOptions } from '../src/start/resolve-options.ts';
import { startEtcd } from '../src/start/start-etcd.ts';

const VARIABLES = {
  ETCD_LISTEN_CLIENT_URLS: 'http://127.0.0.1:1,http://127.0.0.1:2',
  ETCD_ADVERTISE_CLIENT_URLS: 'http://a:1,http://b:2',
  ETCD_LISTEN_METRICS_URLS: 'http://127.0.0.1:3,http://127.0.0.1:4',
  ETCD_LISTEN_PEER_URLS: 'http://127.0.0.1:5,http://127.0.0.1:6',
  ETCD_INITIAL_ADVERTISE_PEER_URLS: 'http://a:5',
  ETCD_INITIAL_CLUSTER: 'a=http://a:5,b=http://b:5',
  ETCD_INITIAL_CLUSTER_STATE: 'existing',
  ETCD_AUTH_TOKEN: 'jwt,sign-method=ES256,priv-key=key.pem',
  ETCD_CERT_FILE: 'cert.pem',
  ETCD_LOCK_TIMEOUT: '5s',
  ETCD_ELECTION_TIMEOUT: '500',
  ETCD_AUTO_COMPACTION_MODE: 'revision',
  ETCD_AUTO_COMPACTION_RETENTION: '5',
  ETCD_AUTO_TLS: 'false',
};

test('white space around values and items, and the letter case of a scheme, change nothing', () => {
  const forms: readonly ((value: string) => string)[] = [
    (value) => `${value}\r`,
    (value) => `\uFEFF${value}\n`,
    (value) => ` ${value.replaceAll(',', ' , ')} `,
    (value) => value.replaceAll('http:', 'HTTP:'),
  ];
  for (const form of forms) {
    const entries = Object.entries(VARIABLES).map(([name, value]) => [name, form(value)] as const);
    const args = entries.map(([name, value]) => `--${name.slice(5).toLowerCase().replaceAll('_', '-')}=${value}`);
    assert.deepEqual(readFlags([], Object.fromEntries(entries)), readFlags([], VARIABLES));
    assert.deepEqual(readFlags(args, {}), readFlags([], VARIABLES));
  }
});

test('a blank variable is unset, and an unknown one is reported unless Kubernetes defines it', () => {
  const blank = Object.fromEntries([...Object.keys(VARIABLES), 'ETCD_NAME'].map((name) => [name, '\r']));
  const others = { ETCD_SERVICE_HOST: '10.0.0.1', ETCD_PORT: 'tcp://10.0.0.1:2379', ETCD_DATADIR: 'a', etcd_name: 'a' };
  const { options, withoutEffect } = readFlags([], { ...blank, ...others });
  assert.deepEqual([options, withoutEffect], [{}, ['ETCD_DATADIR', 'etcd_name']]);
});

test('a variable with a byte order mark or in lower case is reported, and an unexpanded directory is refused', () => {
  for (const name of ['\ufeffETCD_DATA_DIR', 'etcd_name', '\ufeffETCD_CIPHER_SUITES']) {
    assert.match(JSON.stringify(readFlags([], { [name]: 'a' })), new RegExp(name.replace('\ufeff', 'ufeff')));
  }
  assert.throws(() => checkWhiteSpace({ dataDir: '$(DISK)/etcd' }), /dataDir.*not expanded/s);
});

test('the Helm chart sets no variable that would be reported', () => {
  const chart = readFileSync(new URL('../../../deploy/chart/templates/_products.tpl', import.meta.url), 'utf8');
  const environment = Object.fromEntries((chart.match(/\b(ETCD|ZLAYER)_\w+/g) ?? []).map((name) => [name, '']));
  assert.ok('ETCD_NAME' in environment);
  assert.deepEqual([readFlags([], environment).withoutEffect, variableWarnings(environment)], [[], []]);
});

test('only well-formed client URLs are published', () => {
  const published = (url: string) => resolveOptions({ inMemory: true, advertiseClientUrls: [url] }).metadata.clientUrls;
  for (const url of ['http://a_1.example:1', 'https://[fd00::1]:443/', 'https://example', 'unix://localhost:1']) {
    assert.deepEqual(published(` ${url}\r`), [url]);
  }
  for (const url of ['"http://a:1"', 'a:1', '', 'http://$IP:1', 'http://:1', 'http://a:99999', 'http://a:1/v3']) {
    assert.throws(() => published(url), /advertiseClientUrls.*must be URLs such as/, url);
  }
  assert.throws(() => readFlags(['--advertise-client-urls=http://a:1,'], {}), /urls has an empty item at position 2/);
});

test('white space around a name, a cluster token or a directory is refused, unless the member has it already', async (t) => {
  const root = temporaryDirectory(t);
  const typed = { name: 'a\r', initialClusterToken: 'b\n', dataDir: join(root, 'data ') };
  for (const [field, value] of Object.entries(typed)) {
    const starting = startEtcd({ dataDir: join(root, 'data'), autoTls: true, [field]: value });
    await assert.rejects(starting, new RegExp(`${field}.*white space`, 's'));
  }
  assert.deepEqual(readdirSync(root), []);
  checkWhiteSpace({ dataDir: root, initialClusterToken: 'b\n', initialClusterState: 'existing' });
  mkdirSync(join(typed.dataDir, 'log'), { recursive: true });
  checkWhiteSpace(typed);
  assert.equal(readFlags([], { ETCD_INITIAL_CLUSTER_TOKEN: 'b\n' }).options.initialClusterToken, 'b\n');
});

test('the keys for JSON Web Tokens are read as people save them', async (t) => {
  const { key } = makeCertificate('signer');
  const file = join(temporaryDirectory(t), 'keys.pem');
  const options = { signMethod: 'ES256', privateKeyFile: file, publicKeyFile: file };
  const publicKey = createPublicKey(key).export({ type: 'spki', format: 'pem' });
  for (const content of Object.values(equivalentForms(`${publicKey}${key}`))) {
    writeFileSync(file, content);
    await jsonWebTokens(options);
  }
  writeFileSync(file, utf16(key));
  await assert.rejects(jsonWebTokens(options), /priv-key .*keys\.pem.*UTF-16/);
});

test("invalid files of a client port are refused at a start, and later named in the member's health", async (t) => {
  const { cert, key } = makeCertificate('member');
  const directory = temporaryDirectory(t);
  const [own, trustedCaFile] = [join(directory, 'own.pem'), join(directory, 'ca.pem')];
  writeFileSync(own, cert + key);
  writeFileSync(trustedCaFile, cert.replaceAll('CERTIFICATE', 'TRUSTED CERTIFICATE'));
  const files = { certFile: own, keyFile: own, trustedCaFile };
  const options = { ...files, inMemory: true, listenClientUrls: ['https://127.0.0.1:0'], logger: SILENT_LOGGER };
  const { node, shutdown } = await startEtcd(options);
  t.after(shutdown);
  writeFileSync(trustedCaFile, new X509Certificate(cert).raw);
  await assert.rejects(startEtcd(options), /trustedCaFile.*ca\.pem.*not DER/);
  const isWarned = (): boolean =>
    node.health().reasons.some(({ code, message }) => code === 'CLIENT_TLS_INVALID' && message.includes(trustedCaFile));
  await until(isWarned);
  assert.equal(node.health().ready, true);
});
