/**
 * A member that keeps no keys, to show what no work on them could beat. Over gRPC it answers at once, without the others.
 * For clients of the library it is a node with a log on the disk, and an `apply` that does nothing.
 */
import { startNode } from 'zlayer-consensus';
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
  await openClientPort(port, server.accept.bind(server), (_request, response) => {
    const { user, system } = process.cpuUsage();
    response.end(`process_cpu_seconds_total ${(user + system) / 1e6}\n`);
  });
}
console.log('ready to serve clients');
