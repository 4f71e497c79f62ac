/** `--auto-tls` and `--peer-auto-tls`: generates certificates in the `fixtures` folder of the data directory. */
import { createECDH, createHash, createPrivateKey, createPublicKey } from 'node:crypto';
import { mkdir, writeFile } from 'node:fs/promises';
import { isIP } from 'node:net';
import { join } from 'node:path';
import { ConfigError } from 'zlayer-consensus';
import { checkDirectoryFormat, fileExists } from 'zlayer-consensus/toolkit';
import type { EtcdOptions } from '../wire/options.ts';
import { CLUSTER_TOKEN, dataDirOf, isLoopback } from './resolve-options.ts';

/** The settings of all generated certificates. They are valid for decades, since they prove no identity anyway. */
const CERTIFICATE_OPTIONS = {
  keyType: 'ec',
  algorithm: 'sha256',
  notBeforeDate: new Date('2020-01-01'),
  notAfterDate: new Date('2049-01-01'),
} as const;

/**
 * Returns the options with the paths of generated certificates. As in etcd, configured files take precedence.
 * @throws ConfigError
 */
export async function withAutoTls(options: EtcdOptions): Promise<EtcdOptions> {
  const forClients = options.autoTls === true && options.certFile === undefined;
  const forPeers = options.peerAutoTls === true && options.peerCertFile === undefined;
  if ((forClients || forPeers) && options.inMemory === true) {
    throw new ConfigError([{ field: 'inMemory', value: true, rule: 'leaves no directory for generated certificates' }]);
  }
  let resolved = { ...options };
  if (forClients) {
    resolved = { ...resolved, ...(await clientFiles(options)) };
  }
  if (forPeers) {
    resolved = { ...resolved, ...(await peerFiles(options)) };
  }
  return resolved;
}

/** Generates the certificate for the client ports once. It is kept across restarts, so that clients can trust it. */
async function clientFiles(options: EtcdOptions): Promise<EtcdOptions> {
  const folder = await folderFor('client', options);
  const [certFile, keyFile] = [join(folder, 'cert.pem'), join(folder, 'key.pem')];
  if (!fileExists(certFile)) {
    const { listenClientUrls = [], advertiseClientUrls = [] } = options;
    const leaf = await generateLeaf(hostsOf([...listenClientUrls, ...advertiseClientUrls]));
    await writeFile(keyFile, leaf.private, { mode: 0o600, flush: true });
    await writeFile(certFile, leaf.cert, { mode: 0o600, flush: true });
  }
  return { certFile, keyFile };
}

/**
 * Generates the certificates for peers. With `--peer-auto-tls`, etcd skips the verification of certificates, but
 * zlayer-consensus always verifies them. Every member therefore derives the same certificate authority from the cluster
 * token. That token is not a secret, so connections are encrypted but not authenticated, as in etcd.
 */
async function peerFiles(options: EtcdOptions): Promise<EtcdOptions> {
  const { initialCluster = {}, advertisePeerUrl = [], initialClusterToken = CLUSTER_TOKEN } = options;
  const urls = [Object.values(initialCluster), advertisePeerUrl].flat();
  if (!urls.some((url) => url.startsWith('https:'))) {
    return {};
  }
  const hosts = hostsOf(urls);
  const isRemote = !hostsOf([...urls, ...(options.listenPeerUrls ?? [])]).every(isLoopback);
  // The peer port gives access to all keys, so it must not be a way around the client certificates.
  const needsAuthentication = isRemote || options.trustedCaFile !== undefined;
  if (needsAuthentication && options.allowUnauthenticated !== true) {
    const callers = isRemote ? 'peers on other machines' : 'peers, as trustedCaFile requires';
    const rule = `does not authenticate ${callers}; use peerCertFile, or set allowUnauthenticated`;
    throw new ConfigError([{ field: 'peerAutoTls', value: true, rule }]);
  }
  const { generate } = await import('selfsigned');
  const keyPair = keyPairOf(initialClusterToken);
  const extensions = [{ name: 'basicConstraints' as const, cA: true }];
  const { cert } = await generate([{ name: 'commonName', value: 'peers' }], {
    ...CERTIFICATE_OPTIONS,
    keyPair,
    extensions,
  });
  const leaf = await generateLeaf(hosts, { cert, key: keyPair.privateKey });
  const folder = await folderFor('peer', options);
  const write = async (name: string, pem: string): Promise<string> => {
    await writeFile(join(folder, name), pem, { mode: 0o600 });
    return join(folder, name);
  };
  return {
    peerTrustedCaFile: await write('ca.pem', cert),
    peerKeyFile: await write('key.pem', leaf.private),
    peerCertFile: await write('cert.pem', leaf.cert),
  };
}

async function generateLeaf(
  hosts: readonly string[],
  ca?: { readonly cert: string; readonly key: string },
): Promise<{ readonly cert: string; readonly private: string }> {
  // Load the package only now, so that members without generated certificates start faster.
  const { generate } = await import('selfsigned');
  const altNames = [...new Set(['localhost', '127.0.0.1', ...hosts])].map((host) => {
    const ip = host.replace(/^\[|\]$/g, '');
    // In X.509's GeneralName, type 2 is a DNS name and type 7 is an IP address.
    return isIP(ip) === 0 ? { type: 2 as const, value: host } : { type: 7 as const, ip };
  });
  const extensions = [{ name: 'subjectAltName' as const, altNames }];
  return await generate([{ name: 'commonName', value: 'zlayer-etcd' }], {
    ...CERTIFICATE_OPTIONS,
    extensions,
    ...(ca && { ca }),
  });
}

function keyPairOf(token: string): { readonly privateKey: string; readonly publicKey: string } {
  const secret = createHash('sha256').update(`peer-auto-tls ${token}`).digest();
  const curve = createECDH('prime256v1');
  curve.setPrivateKey(secret);
  const point = curve.getPublicKey();
  const [x, y] = [point.toString('base64url', 1, 33), point.toString('base64url', 33)];
  const key = createPrivateKey({
    format: 'jwk',
    key: { kty: 'EC', crv: 'P-256', d: secret.toString('base64url'), x, y },
  });
  return {
    privateKey: key.export({ type: 'pkcs8', format: 'pem' }).toString(),
    publicKey: createPublicKey(key).export({ type: 'spki', format: 'pem' }).toString(),
  };
}

/** Returns the host names of URLs. It skips Unix socket paths, and invalid URLs, which `resolveOptions` reports. */
function hostsOf(urls: readonly string[]): readonly string[] {
  return urls.flatMap((url) => URL.parse(url)?.hostname || []);
}

async function folderFor(name: string, options: EtcdOptions): Promise<string> {
  // Check the directory's format before writing to it. The node's own check comes after the certificates are written.
  await checkDirectoryFormat(dataDirOf(options));
  const folder = join(dataDirOf(options), 'fixtures', name);
  await mkdir(folder, { recursive: true, mode: 0o700 });
  return folder;
}
