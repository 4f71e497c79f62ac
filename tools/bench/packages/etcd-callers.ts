/** The clients that the benchmark compares. */
import { type ClientHttp2Session, connect, type IncomingHttpHeaders } from 'node:http2';
import { encodeMessage } from '../../../packages/etcd/src/wire/schema.ts';

/** The call's number selects the key. Reads are linearizable. */
export interface Caller {
  put(number: number): Promise<unknown>;
  get(number: number): Promise<unknown>;
  /** A transaction that compares the key's revision, and then puts it. */
  swap(number: number): Promise<unknown>;
  /** Like `swap`, with the failure branch that Kubernetes sends, which reads the key. Every comparison succeeds. */
  kubernetesSwap(number: number): Promise<unknown>;
  close(): unknown;
}

export const KEYS = 10_000;
export const VALUE: Buffer = Buffer.alloc(256, 'x');

const COMPARE_GREATER = 1;
const COMPARE_MOD = 2;

const keyOf = (number: number): string => `key ${number % KEYS}`;

/** A minimal gRPC client that uses the members round-robin, as etcd's own client does. */
export function grpcCaller(addresses: readonly string[], putValue: Buffer = VALUE): Caller {
  const sessions = addresses.map((address) => connect(`http://${address}`));
  const method = (name: string, requestFor: (key: Buffer) => object) => {
    const messages = Array.from({ length: KEYS }, (_, number) => {
      const encoded = encodeMessage(`${name}Request`, requestFor(Buffer.from(keyOf(number))));
      const prefix = Buffer.alloc(5);
      prefix.writeUInt32BE(encoded.byteLength, 1);
      return Buffer.concat([prefix, encoded]);
    });
    const path = `/etcdserverpb.KV/${name}`;
    // The casts are safe: both indexes are in range.
    return (number: number) =>
      call(sessions[number % sessions.length] as ClientHttp2Session, path, messages[number % KEYS] as Buffer);
  };
  const swapOf = (key: Buffer) => ({
    compare: [{ key, target: COMPARE_MOD, result: COMPARE_GREATER, modRevision: 0 }],
    success: [{ requestPut: { key, value: VALUE } }],
  });
  return {
    put: method('Put', (key) => ({ key, value: putValue })),
    get: method('Range', (key) => ({ key })),
    swap: method('Txn', swapOf),
    kubernetesSwap: method('Txn', (key) => ({ ...swapOf(key), failure: [{ requestRange: { key } }] })),
    close: () => sessions.map((session) => session.destroy()),
  };
}

function call(session: ClientHttp2Session, path: string, message: Buffer): Promise<void> {
  return new Promise((resolve, reject) => {
    const onStatus = (received: IncomingHttpHeaders): void => {
      if (received['grpc-status'] === '0') {
        resolve();
      } else if (received['grpc-status'] !== undefined) {
        reject(new Error(`a call failed: ${received['grpc-message']}`));
      }
    };
    session
      .request({ ':method': 'POST', ':path': path, 'content-type': 'application/grpc', te: 'trailers' })
      .on('response', onStatus)
      .on('trailers', onStatus)
      .on('error', reject)
      .resume()
      .end(message);
  });
}
