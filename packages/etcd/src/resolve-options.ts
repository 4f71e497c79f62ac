/** What the options of a member mean for its node and for the ports that serve clients. */

import { X509Certificate } from 'node:crypto';
import { existsSync, readFileSync } from 'node:fs';
import { isIPv4 } from 'node:net';
import { join } from 'node:path';
import { createSecureContext, type SecureContextOptions } from 'node:tls';
import { type CommonNodeOptions, ConfigError } from 'zlayer-consensus';
import type { MemberTimes } from './member/member.ts';
import { memberIdOf } from './member/member-id.ts';
import { metadataOf } from './member/member-list.ts';
import type { EtcdOptions } from './options.ts';
import type { ClientPortOptions } from './rpc/client-port.ts';

const LISTEN_CLIENT_URLS = ['http://localhost:2379'];
const PROGRESS_INTERVAL_MS = 600_000;
const PROGRESS_INTERVAL_MS_MIN = 100;
const CLUSTER_TOKEN = 'etcd-cluster';
const PEER_URL = 'http://localhost:2380';

/** Besides elections. Clients of etcd take a slow answer better than 'too many requests', and send no fewer after that. */
const REQUEST_MS = 5000;

/** As in etcd. The state is on the disk by itself: its snapshots only keep the log short. */
const SNAPSHOT_ENTRIES = 100_000;

type Place = Pick<ClientPortOptions, 'host' | 'port'>;

export interface ResolvedOptions {
  readonly node: CommonNodeOptions & { readonly directory: string };
  /** Without any the node listens by itself. */
  readonly peerPorts: readonly Place[];
  readonly clientPorts: readonly ClientPortOptions[];
  readonly metricsPorts: readonly ClientPortOptions[];
  readonly times: MemberTimes;
}

/** Defaults are those of etcd. @throws ConfigError */
export function resolveOptions(options: EtcdOptions): ResolvedOptions {
  const { name = 'default', dataDir = `${name}.etcd`, listenClientUrls = LISTEN_CLIENT_URLS } = options;
  const { advertiseClientUrls = listenClientUrls, listenMetricsUrls = [] } = options;
  const { heartbeatIntervalMs = 100, electionTimeoutMs = 1000 } = options;
  if (heartbeatIntervalMs >= electionTimeoutMs) {
    throw wrong(
      'electionTimeoutMs',
      electionTimeoutMs,
      `must be several times heartbeatIntervalMs, ${heartbeatIntervalMs}`,
    );
  }
  // To begin without keys beside them would look as if all were lost.
  if (existsSync(join(dataDir, 'member', 'snap'))) {
    const cure = 'take another directory, and bring the keys over from a running etcd with etcdctl make-mirror';
    throw wrong('dataDir', dataDir, `has the files of etcd, which only etcd reads: ${cure}`);
  }
  const { own, all } = peerUrlsOf(name, options);
  if (options.initialClusterState === 'existing' && all.length === 1 && !existsSync(join(dataDir, 'log'))) {
    throw wrong('initialClusterState', 'existing', 'needs the members of that cluster in initialCluster');
  }
  return {
    node: {
      id: memberIdOf(name),
      address: own.host,
      peers: all.map(({ host }) => host),
      directory: dataDir,
      lockTimeoutMs: options.lockTimeoutMs,
      allowUnlocked: options.allowUnlocked,
      join: options.initialClusterState === 'existing',
      metadata: metadataOf({ name, clientUrls: advertiseClientUrls, peerScheme: own.protocol.slice(0, -1) }),
      ...peerCredentials(all, options),
      config: {
        clusterName: options.initialClusterToken ?? CLUSTER_TOKEN,
        heartbeatIntervalMs,
        electionTimeoutMinMs: electionTimeoutMs,
        electionTimeoutMaxMs: 2 * electionTimeoutMs,
        snapshotLogsSinceLast: SNAPSHOT_ENTRIES,
        maxQueueDelayMs: REQUEST_MS,
      },
    },
    // The first two as in etcd.
    times: {
      requestMs: REQUEST_MS + 2 * electionTimeoutMs,
      leaseMsMin: 1000 * Math.ceil((1.5 * electionTimeoutMs) / 1000),
      progressMs: progressMsOf(options),
    },
    peerPorts: peerPortsOf(own, options),
    clientPorts: listenClientUrls.map((url) => clientPort(url, options)),
    metricsPorts: listenMetricsUrls.map((url) => portOf('listenMetricsUrls', url, options)),
  };
}

function peerUrlsOf(name: string, options: EtcdOptions): { readonly own: URL; readonly all: readonly URL[] } {
  const { advertisePeerUrl, initialCluster = { [name]: advertisePeerUrl ?? PEER_URL } } = options;
  const advertised = advertisePeerUrl === undefined ? null : urlOf('advertisePeerUrl', advertisePeerUrl);
  const listed = initialCluster[name];
  if (listed === undefined) {
    throw wrong('initialCluster', Object.keys(initialCluster).join(), `must have the URL of this member, ${name}`);
  }
  const own = urlOf('initialCluster', listed);
  if (advertised !== null && advertised.port !== own.port) {
    throw wrong('advertisePeerUrl', advertisePeerUrl, `must be what initialCluster has for ${name}, ${listed}`);
  }
  const all = Object.values(initialCluster).map((url) => urlOf('initialCluster', url));
  return { own, all };
}

function peerPortsOf(own: URL, { listenPeerUrls = [] }: EtcdOptions): readonly Place[] {
  const urls = listenPeerUrls.map((url) => urlOf('listenPeerUrls', url));
  if (urls.length > 0 && !urls.some(({ port }) => port === own.port)) {
    const rule = `must have the port under which peers find this member, ${own.port}`;
    throw wrong('listenPeerUrls', listenPeerUrls.join(), rule);
  }
  return isLoopback(own.hostname) ? [] : urls.map(placeOf);
}

/**
 * As with etcd, a peer is whoever has a certificate of the authority. The library wants one that names a node, or else a
 * token: that of the cluster stands in for it, and need be no secret, as nobody gets that far without a certificate.
 */
function peerCredentials(urls: readonly URL[], options: EtcdOptions): Pick<CommonNodeOptions, 'tls' | 'authToken'> {
  const tls = filesOf(options, { cert: 'peerCertFile', key: 'peerKeyFile', ca: 'peerTrustedCaFile' });
  const files = 'peerCertFile, peerKeyFile and peerTrustedCaFile';
  const unfit = urls.find(({ protocol }) => (protocol === 'https:' ? tls?.ca === undefined : tls !== null));
  if (unfit !== undefined) {
    throw wrong('initialCluster', unfit.origin, `takes https with all of ${files}, or http with none of them`);
  }
  const authToken = encodeURIComponent(options.initialClusterToken ?? CLUSTER_TOKEN);
  if (tls !== null) {
    return { tls, authToken };
  }
  const distant = urls.find(({ hostname }) => !isLoopback(hostname));
  if (distant !== undefined && options.allowUnauthenticated !== true) {
    throw wrong(
      'initialCluster',
      distant.origin,
      `lets other machines in: take https with ${files}, or allowUnauthenticated`,
    );
  }
  return distant === undefined ? {} : { authToken };
}

/** Whoever reaches the port can read and change all keys, so others than this machine have to show who they are. */
function clientPort(url: string, options: EtcdOptions): ClientPortOptions {
  const { trustedCaFile, allowUnauthenticated = false } = options;
  const { protocol, hostname } = urlOf('listenClientUrls', url);
  const isKnown = protocol === 'https:' && trustedCaFile !== undefined;
  if (!isKnown && !allowUnauthenticated && !isLoopback(hostname)) {
    const rule =
      'lets other machines in: take https and a trustedCaFile for their certificates, or allowUnauthenticated';
    throw wrong('listenClientUrls', url, rule);
  }
  if (options.clientCertAuth === true && trustedCaFile === undefined) {
    throw wrong('clientCertAuth', true, 'needs a trustedCaFile, by which certificates are checked');
  }
  return portOf('listenClientUrls', url, options);
}

function portOf(field: string, url: string, options: EtcdOptions): ClientPortOptions {
  const parsed = urlOf(field, url);
  const place = placeOf(parsed);
  if (parsed.protocol === 'http:') {
    return place;
  }
  const files = filesOf(options, { cert: 'certFile', key: 'keyFile', ca: 'trustedCaFile' });
  if (files === null) {
    throw wrong(field, url, 'needs a certFile and a keyFile');
  }
  const isChecked = files.ca !== undefined;
  return { ...place, tls: { ...files, requestCert: isChecked, rejectUnauthorized: isChecked } };
}

function placeOf({ protocol, hostname, port }: URL): Place {
  return { host: hostname.replace(/^\[|\]$/g, ''), port: Number(port || (protocol === 'http:' ? 80 : 443)) };
}

function isLoopback(hostname: string): boolean {
  return hostname === 'localhost' || hostname === '[::1]' || (isIPv4(hostname) && hostname.startsWith('127.'));
}

type FileOption = Extract<keyof EtcdOptions, `${string}File`>;

/** `null` if none of them is named. */
function filesOf(
  options: EtcdOptions,
  fields: Readonly<Record<'cert' | 'key' | 'ca', FileOption>>,
): SecureContextOptions | null {
  const read = (field: FileOption, what: string, check: (pem: Buffer) => unknown): Buffer => {
    const path = options[field];
    if (path === undefined) {
      throw new ConfigError([{ field, rule: `is missing: it names the file with ${what}` }]);
    }
    try {
      const pem = readFileSync(path);
      check(pem);
      return pem;
    } catch (error) {
      throw wrong(field, path, `must be a file with ${what}, in PEM (${String(error)})`);
    }
  };
  if (Object.values(fields).every((field) => options[field] === undefined)) {
    return null;
  }
  const certificate = (field: FileOption): Buffer => read(field, 'a certificate', (pem) => new X509Certificate(pem));
  const cert = certificate(fields.cert);
  const key = read(fields.key, `the key of ${fields.cert}`, (pem) => createSecureContext({ cert, key: pem }));
  return { cert, key, ...(options[fields.ca] !== undefined && { ca: certificate(fields.ca) }) };
}

function urlOf(field: string, text: string): URL {
  const url = URL.canParse(text) ? new URL(text) : null;
  if (url === null || !/^https?:$/.test(url.protocol) || !/:\d+\/?$/.test(text)) {
    throw wrong(field, text, 'must be a URL with http or https, and a port');
  }
  // A URL forgets the usual port of its scheme.
  if (url.port === '' && field !== 'listenClientUrls') {
    throw wrong(field, text, 'must have another port: the usual one of its scheme is for listenClientUrls only');
  }
  return url;
}

function progressMsOf({ watchProgressIntervalMs = PROGRESS_INTERVAL_MS }: EtcdOptions): number {
  if (watchProgressIntervalMs >= PROGRESS_INTERVAL_MS_MIN) {
    return watchProgressIntervalMs;
  }
  const rule = `must be at least ${PROGRESS_INTERVAL_MS_MIN} ms, or the member does nothing else`;
  throw wrong('watchProgressIntervalMs', watchProgressIntervalMs, rule);
}

function wrong(field: string, value: unknown, rule: string): ConfigError {
  return new ConfigError([{ field, value, rule }]);
}
