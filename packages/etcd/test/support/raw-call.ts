import { connect } from 'node:http2';

/** Sends one gRPC message with any headers, and resolves with the status code. A client library could not. */
export function rawCall(address: string, headers: Record<string, string>, body: Buffer): Promise<number> {
  const session = connect(`http://${address}`);
  const call = session.request({ ':method': 'POST', 'content-type': 'application/grpc', te: 'trailers', ...headers });
  const prefix = Buffer.of(headers['grpc-encoding'] === undefined ? 0 : 1, 0, 0, 0, 0);
  prefix.writeUInt32BE(body.byteLength, 1);
  call.resume().end(Buffer.concat([prefix, body]));
  return new Promise<number>((resolve, reject) => {
    const read = ({ 'grpc-status': code }: Record<string, unknown>): void => {
      if (code !== undefined) {
        resolve(Number(code));
      }
    };
    call.on('response', read).on('trailers', read).on('error', reject);
  }).finally(() => session.destroy());
}
