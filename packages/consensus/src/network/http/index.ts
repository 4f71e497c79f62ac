/**
 * The HTTP transport, for nodes in separate processes.
 *
 * @module zlayer-consensus/network/http
 */
export type { AuthToken, CertifiedNode, IdentifyCertificate } from './auth.ts';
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
export type { RejectionKind } from './rejection.ts';
export type { RaftServiceStats } from './server-stream.ts';
