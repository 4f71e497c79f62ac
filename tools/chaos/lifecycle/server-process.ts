/** The image of the products `application` and `groups`: like the starter's server, but with lists of write IDs. */
import { once } from 'node:events';
import { createServer } from 'node:http';
import { json } from 'node:stream/consumers';
import { startNode, stopOnSignals } from 'zlayer-consensus';
import { appBuilder, httpStatus } from 'zlayer-consensus/app';
import { readSettings } from '../../../examples/starter/environment.ts';

const settings = readSettings();
// The chart sets this variable only for groups.
const isHost = 'ZONE' in process.env;
// The failing release adds a field without a migration. On a host, it also drops the active request version.
const isFailing = 'FAILING' in process.env;
const version = isFailing && isHost ? 2 : 1;
const { command, query, define } = appBuilder((): { ids: number[] } => ({ ids: [], ...(isFailing && { added: 0 }) }));
const app = define({
  commands: { append: command({ run: ({ ids }, id: number) => ids.push(id) }) },
  queries: { list: query({ run: ({ ids }) => [...ids] }) },
  versions: { min: version, max: version },
});

async function start() {
  if (isHost) {
    const { startHost } = await import('zlayer-groups');
    const host = await startHost({ ...settings.node, kinds: { app }, hibernateAfterMs: 2000 });
    return { member: host, groupOf: (key: string) => host.group('app', key) };
  }
  const node = await startNode({ ...settings.node, app });
  return { member: node, groupOf: () => node };
}

const server = createServer((request, response) => {
  const group = groupOf(request.url ?? '');
  json(request)
    .then<unknown>((id) => (id === null ? group.queries.list() : group.commands.append(Number(id))))
    .then(
      (result) => response.end(JSON.stringify(result)),
      (error) => response.writeHead(httpStatus(error)).end(String(error)),
    );
});
const starting = start();
stopOnSignals(
  starting.then(({ member }) => member),
  { server },
);
const { groupOf } = await starting;
await once(server.listen(settings.http), 'listening');
