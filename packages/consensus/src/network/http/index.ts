/**
 * The network over HTTP: nodes in processes of their own.
 *
 * @module zlayer-consensus/network/http
 */
export type { AuthToken } from './bearer-token.ts';
export { HttpNetwork } from './http-network.ts';
export type {
  HttpNetworkOptions,
  HttpNetworkSettings,
  RaftServiceOptions,
  RaftServiceSettings,
  RaftServiceTarget,
  SharedHttpOptions,
  SharedHttpSettings,
  SystemPorts,
} from './options.ts';
export { DEFAULT_HTTP_NETWORK, DEFAULT_RAFT_SERVICE } from './options.ts';
export type { RaftService } from './raft-service.ts';
export { raftService } from './raft-service.ts';
export type { RefusalKind } from './rejection.ts';
export type { RaftServiceStats } from './service-report.ts';
export type { CertifiedNode, IdentifyCertificate } from './trust.ts';
