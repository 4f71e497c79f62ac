/** The command that creates a certificate authority and certificates for development. */
import { randomBytes } from 'node:crypto';
import { existsSync } from 'node:fs';
import { mkdir, writeFile } from 'node:fs/promises';
import { isIP } from 'node:net';
import { join } from 'node:path';
import { type Command, InvalidArgumentError } from 'commander';
import { DEFAULT_CONFIG } from 'zlayer-consensus';
import { readPemFile } from 'zlayer-consensus/toolkit';
import type { Context } from '../context.ts';
import { parseList, parseNewName, parseNewPath, parsePositive, UsageError } from '../options.ts';

interface CertificatesOptions {
  readonly to: string;
  readonly clusterName: string;
  readonly node?: readonly Subject[];
  readonly client?: readonly Subject[];
  readonly days: number;
}

/** The holder of a certificate. `name` is its common name, and the name of its files. */
interface Subject {
  readonly name: string;
  readonly node: { readonly id: number; readonly hosts: readonly string[] } | null;
}

interface KeyPair {
  readonly cert: string;
  readonly key: string;
}

type Extensions = NonNullable<NonNullable<Parameters<typeof import('selfsigned').generate>[1]>['extensions']>;

const DAY_MS = 86_400_000;
const AUTHORITY_DAYS = 3650;

/** How long before its creation a certificate becomes valid. This allows for machines whose clocks are behind. */
const BACKDATE_MS = 5 * 60_000;

/** The tags of alternative names (RFC 5280 §4.2.1.6). */
const [DNS, URI, IP] = [2, 6, 7] as const;

export function addCertificatesCommand(program: Command, context: Context): void {
  program
    .command('certificates')
    .description('create a certificate authority and certificates, for development')
    .requiredOption('--to <directory>', 'the directory for the files; an authority in it is reused', parseNewPath)
    .option('--node <id=hosts>', 'a node and its host names or IP addresses, separated by commas; repeatable', addNode)
    .option('--client <name>', 'a client, with the name to use in credentials; repeatable', addClient)
    .option('--cluster-name <name>', "the nodes' clusterName", parseNewName, DEFAULT_CONFIG.clusterName)
    .option('--days <days>', 'how long the certificates are valid', parsePositive, 365)
    .action((options: CertificatesOptions) => createCertificates(context, options));
}

function addNode(value: string, previous: readonly Subject[] = []): readonly Subject[] {
  const [, id, list] = /^\s*(\d+)=(.+)$/s.exec(value) ?? [];
  const hosts = list === undefined ? [] : parseList(list);
  const isHost = (host: string): boolean => /^[\w.-]+$/.test(host) || (isIP(host) !== 0 && !host.includes('%'));
  if (id === undefined || !hosts.every(isHost)) {
    throw new InvalidArgumentError('It must be an ID and hosts without ports, such as 1=node-1.example,10.0.0.1.');
  }
  return [...previous, { name: `node-${id}`, node: { id: parsePositive(id), hosts } }];
}

function addClient(name: string, previous: readonly Subject[] = []): readonly Subject[] {
  if (!/^\w[\w.-]*$/.test(name) || name === 'ca') {
    throw new InvalidArgumentError('It must consist of letters, digits, dots and dashes, and must not be "ca".');
  }
  return [...previous, { name, node: null }];
}

async function createCertificates(context: Context, options: CertificatesOptions): Promise<void> {
  const { to, clusterName, node = [], client = [], days } = options;
  const subjects = [...node, ...client];
  const hasDuplicate = new Set(subjects.map(({ name }) => name)).size < subjects.length;
  if (subjects.length === 0 || hasDuplicate) {
    throw new UsageError('pass at least one --node or --client, and each only once');
  }
  const pathsOf = (name: string): KeyPair => ({ cert: join(to, `${name}.pem`), key: join(to, `${name}.key`) });
  const existing = subjects.flatMap(({ name }) => Object.values(pathsOf(name))).find((path) => existsSync(path));
  if (existing !== undefined) {
    throw new Error(
      `${existing} exists: to renew a certificate under the same authority, remove its .pem and .key files`,
    );
  }
  await mkdir(to, { recursive: true, mode: 0o700 });
  const files: string[] = [];
  const save = async (name: string, pair: KeyPair): Promise<KeyPair> => {
    const paths = pathsOf(name);
    await writeFile(paths.key, pair.key, { flag: 'wx', mode: 0o600 });
    await writeFile(paths.cert, `${pair.cert.trim()}\n`, { flag: 'wx' });
    files.push(paths.cert, paths.key);
    return pair;
  };
  const own = pathsOf('ca');
  const ca = existsSync(own.cert)
    ? { cert: readPemFile('the authority', own.cert, 'cert'), key: readPemFile('the key', own.key, 'key') }
    : await save('ca', await createAuthority());
  for (const subject of subjects) {
    await save(subject.name, await issue(subject.name, days, extensionsOf(subject, clusterName), ca));
  }
  context.finish({ files }, () => files);
}

function createAuthority(): Promise<KeyPair> {
  // OpenSSL finds an issuer by its name, so two authorities that are trusted during a rotation need different names.
  const name = `development authority ${randomBytes(4).toString('hex')}`;
  return issue(name, AUTHORITY_DAYS, [
    { name: 'basicConstraints', cA: true, critical: true },
    { name: 'keyUsage', keyCertSign: true, critical: true },
  ]);
}

function extensionsOf({ node }: Subject, clusterName: string): Extensions {
  const common: Extensions = [
    { name: 'basicConstraints', cA: false, critical: true },
    { name: 'extKeyUsage', clientAuth: true, serverAuth: node !== null },
  ];
  if (node === null) {
    return common;
  }
  const uri = { type: URI, value: `zlayer-consensus:/${encodeURIComponent(clusterName)}/${node.id}` };
  const hosts = node.hosts.map((host) => (isIP(host) === 0 ? { type: DNS, value: host } : { type: IP, ip: host }));
  return [...common, { name: 'subjectAltName', altNames: [uri, ...hosts] }];
}

async function issue(name: string, days: number, extensions: Extensions, ca?: KeyPair): Promise<KeyPair> {
  // Loaded on first use, so that the other commands start quickly.
  const { generate } = await import('selfsigned');
  const nowMs = Date.now();
  const { cert, private: key } = await generate([{ name: 'commonName', value: name }], {
    keyType: 'ec',
    algorithm: 'sha256',
    notBeforeDate: new Date(nowMs - BACKDATE_MS),
    notAfterDate: new Date(nowMs + days * DAY_MS),
    extensions,
    ...(ca && { ca }),
  });
  return { cert, key };
}
