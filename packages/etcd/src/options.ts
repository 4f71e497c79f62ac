/** What a member is started with: etcd's own flags, by their names in camel case. */
import type { LockOptions } from 'zlayer-consensus';

export interface EtcdOptions extends LockOptions {
  /** Of this member, and unique. Its id is derived from it. Default `'default'`. */
  readonly name?: string;
  /** Where it keeps its data; made if need be. Default: the name with `.etcd`, where the process runs. */
  readonly dataDir?: string;
  /** Where clients are served. Default `http://localhost:2379`; port 0 takes any that is free. */
  readonly listenClientUrls?: readonly string[];
  /** Where clients find this member, as others tell them. Default: where it listens. */
  readonly advertiseClientUrls?: readonly string[];
  /** Where probes and metrics are served, too, and no keys. Default: nowhere else. */
  readonly listenMetricsUrls?: readonly string[];
  /** All members at the first start, by name, with the URL for its peers. Default: this one at `http://localhost:2380`. */
  readonly initialCluster?: Readonly<Record<string, string>>;
  /**
   * `'existing'` for a new member of a cluster that is there: it joins as a learner, and votes when it was promoted.
   * Default `'new'`. Means nothing to a member with data.
   */
  readonly initialClusterState?: 'new' | 'existing';
  /** Instead of `initialCluster`, for a member alone: where its peers find it. Default `http://localhost:2380`. */
  readonly advertisePeerUrl?: string;
  /**
   * Where peers are served, unless its URL for peers is on loopback; one must have the port of that. Default: at that URL,
   * or on all interfaces if it has a name.
   */
  readonly listenPeerUrls?: readonly string[];
  /** The same for all members, and no other cluster's. Default `'etcd-cluster'`. */
  readonly initialClusterToken?: string;
  /** For clients: files in PEM. With `trustedCaFile` they must show a certificate. */
  readonly certFile?: string | undefined;
  readonly keyFile?: string | undefined;
  readonly trustedCaFile?: string | undefined;
  /** Insists on `trustedCaFile`, which is enough by itself. Default `false`. */
  readonly clientCertAuth?: boolean;
  /** For peers: files in PEM. All three or none: whoever shows a certificate of that authority is a peer. */
  readonly peerCertFile?: string | undefined;
  readonly peerKeyFile?: string | undefined;
  readonly peerTrustedCaFile?: string | undefined;
  /** Serves clients and peers on other machines although they show no certificate. Default `false`. */
  readonly allowUnauthenticated?: boolean;
  /** A leader tells the others so often that it is alive, ms. Default 100. */
  readonly heartbeatIntervalMs?: number;
  /** After a silence of once to twice as long a new leader is elected, ms. Default 1000. */
  readonly electionTimeoutMs?: number;
  /** Watches that ask for it are told the revision so often, when nothing has happened, ms. Default 600,000. */
  readonly watchProgressIntervalMs?: number;
  /** Every five minutes all but so many old revisions are given up. Default: all stay until a client compacts. */
  readonly keptRevisions?: number;
  /** Old revisions stay for so long, ms. Default: until a client compacts. */
  readonly keptRevisionsMs?: number;
  /** Of a request over gRPC. Default 1.5 MiB; the log takes none above 8 MiB. */
  readonly maxRequestBytes?: number;
  /** Comparisons or operations of a transaction. Default 128. */
  readonly maxTxnOps?: number;
}
