/** One HTTP request, as `fetch` would make it, but with a certificate of one's own where nodes ask for one. */
import { Readable } from 'node:stream';
import { http, https } from '../system/node-http.ts';

/** In PEM; see `tls.connect`. */
export interface Certificates {
  readonly ca?: string;
  readonly cert?: string;
  readonly key?: string;
}

export interface NodeRequest {
  readonly method?: string;
  readonly body?: string;
  readonly headers: Readonly<Record<string, string>>;
  readonly signal: AbortSignal | undefined;
  readonly certificates: Certificates;
  /** For how long the node may say nothing; 0: for ever. */
  readonly silenceMs: number;
}

/** @throws whatever keeps the node from answering */
export async function askNode(url: URL, options: NodeRequest): Promise<Response> {
  const { method = 'GET', body, headers, signal, certificates, silenceMs } = options;
  const send = url.protocol === 'https:' ? https().request : http.request;
  return await new Promise((resolve, reject) => {
    const call = send(url, {
      method,
      headers,
      ...(signal && { signal }),
      ...certificates,
      agent: false,
      timeout: silenceMs,
    });
    call.on('timeout', () => call.destroy(new Error(`no answer within ${silenceMs} ms`)));
    call.on('error', reject);
    call.on('response', (message) => {
      // A cast: the same type, declared twice.
      const stream = Readable.toWeb(message) as ReadableStream<Uint8Array>;
      resolve(new Response(stream, { status: message.statusCode ?? 500 }));
    });
    call.end(body);
  });
}
