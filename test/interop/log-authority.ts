/**
 * Preloaded into the members for etcd's `TestAuthority`, which sets `GODEBUG` and then looks for the `:authority` of a
 * request in the debug log of Go's HTTP/2 server. This prints the header that Node.js received in the same words.
 */
import { subscribe } from 'node:diagnostics_channel';
import type { IncomingHttpHeaders } from 'node:http2';

if (process.env['GODEBUG'] === 'http2debug=2') {
  subscribe('http2.server.stream.start', (message) => {
    // Safe: Node.js documents the messages of this channel.
    const { headers } = message as { readonly headers: IncomingHttpHeaders };
    if (headers['content-type']?.startsWith('application/grpc') === true) {
      console.error(`http2: decoded hpack field header field ":authority" = "${headers[':authority']}"`);
    }
  });
}
