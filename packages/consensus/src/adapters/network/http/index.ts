/**
 * The HTTP transport, for nodes in separate processes.
 *
 * @module zlayer-consensus/network/http
 */
export type { CertifiedNode, IdentifyCertificate } from './auth.ts';
export type { AccessOptions, Credential, Credentials } from './callers.ts';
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
export type { TlsFiles, TlsSource } from './tls.ts';
export type { AuthToken } from './tokens.ts';
