/** A Hrana server that runs no SQL, and answers every statement with the same row. It shows the limit of a client. */
import { once } from 'node:events';
import { createServer } from 'node:http';
import { text } from 'node:stream/consumers';
import { serveRpc } from '../../shared/rpc.ts';

export type EmptySqlMethods = {
  /** The parameter is `host:port`. */
  readonly listen: { readonly params: string; readonly result: null };
};

interface StreamRequest {
  readonly type: string;
  readonly batch?: { readonly steps: readonly unknown[] };
}

const RESULT = { cols: [{ name: 'n' }], rows: [[{ type: 'integer', value: '1' }]], affected_row_count: 0 };

function respond({ type, batch }: StreamRequest): object {
  const batchResult = batch && {
    step_results: batch.steps.map(() => RESULT),
    step_errors: batch.steps.map(() => null),
  };
  return { type: 'ok', response: { type, result: type === 'execute' ? RESULT : batchResult } };
}

const server = createServer(async (request, response) => {
  const requests: readonly StreamRequest[] = JSON.parse(await text(request)).requests;
  const baton = requests.at(-1)?.type === 'close' ? null : 'open';
  response.setHeader('content-type', 'application/json').end(JSON.stringify({ baton, results: requests.map(respond) }));
});

serveRpc<EmptySqlMethods>({
  async listen(address) {
    const [host, port] = address.split(':');
    await once(server.listen(Number(port), host), 'listening');
    return null;
  },
});
