/**
 * A member that stores no keys, as an upper bound for the benchmark. Its gRPC handlers respond immediately, without
 * replication. For the library's client, it is a node with a durable log and an empty `apply`.
 */
import { consoleLogger, startNode } from 'zlayer-consensus';
import { readFlags } from '../src/cli/flags.ts';
import { resolveOptions } from '../src/resolve-options.ts';
import { openClientPort } from '../src/rpc/client-port.ts';
import { GrpcServer } from '../src/rpc/grpc-server.ts';
import { unary } from '../src/rpc/methods.ts';
import { VALUE } from './callers.ts';

const { node: nodeOptions, clientPorts } = resolveOptions(readFlags(process.argv.slice(2), {}).options);
const node = await startNode({ ...nodeOptions, initialState: () => new Map(), apply: () => null });
node.onQuery(() => VALUE);

const server = new GrpcServer(1024);
server.add('etcdserverpb.KV', { Put: unary(() => ({})), Range: unary(() => ({ kvs: [{ value: VALUE }] })) });
for (const port of clientPorts) {
  await openClientPort(port, {
    accept: server.accept.bind(server),
    listener: (_request, response) => {
      const { user, system } = process.cpuUsage();
      response.end(`process_cpu_seconds_total ${(user + system) / 1e6}\n`);
    },
    isAuthenticated: () => true,
    logger: consoleLogger,
  });
}
console.log('ready to serve clients');
