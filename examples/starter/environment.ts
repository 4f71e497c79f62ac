// Reads the variables that the Helm chart sets. Without ADDRESS, `node server.ts 2` is node 2 of three on this machine,
// and `npm run dev` a cluster of one node.
import { join } from 'node:path';
import type { CommonNodeOptions } from 'zlayer-consensus';
import { z } from 'zod';

const Variables = z.object({
  NAME: z.string().regex(/-\d+$/, 'must end with a number, like the name of a pod: seats-0 is node 1'),
  // The host:port of this node, and those of the voters, separated by commas.
  ADDRESS: z.string(),
  PEERS: z.string().transform((text) => text.split(',')),
  // Whether empty nodes may create a cluster. A file takes precedence, and means `existing` while it is missing.
  // Without either, `touch $DATA/create-cluster` on node 1 permits it once.
  CLUSTER_STATE: z.enum(['new', 'existing']).optional(),
  CLUSTER_STATE_FILE: z.string().optional(),
  DATA: z.string(),
  // Directories with the files that are named below.
  TOKENS: z.string(),
  TLS: z.string().optional(),
  // The host:port of /livez, /readyz and /raft/metrics.
  OPERATIONS: z.string().default('0.0.0.0:9090'),
  // Where the application listens. Set HOST to :: for IPv6.
  HOST: z.string().default('0.0.0.0'),
  PORT: z.coerce.number().default(8080),
});

interface Settings {
  readonly node: CommonNodeOptions;
  readonly http: { readonly host: string; readonly port: number };
}

export function readSettings(): Settings {
  if ('ADDRESS' in process.env) return deployed();
  return process.argv[2] === 'dev' ? alone() : local(Number(process.argv[2]));
}

function alone(): Settings {
  const address = '127.0.0.1:9000';
  return { node: { id: 1, address, peers: [address], directory: 'data/dev' }, http: { host: '127.0.0.1', port: 8000 } };
}

function local(id: number): Settings {
  if (![1, 2, 3].includes(id)) throw new Error('pass the ID of a local node (1, 2 or 3), or set ADDRESS');
  const peers = ['127.0.0.1:9001', '127.0.0.1:9002', '127.0.0.1:9003'];
  return {
    node: { id, address: `127.0.0.1:900${id}`, peers, directory: `data/node-${id}` },
    http: { host: '127.0.0.1', port: Number(`800${id}`) },
  };
}

function deployed(): Settings {
  const { NAME, ADDRESS, PEERS, CLUSTER_STATE, CLUSTER_STATE_FILE, DATA, TOKENS, TLS, OPERATIONS, HOST, PORT } =
    Variables.parse(process.env);
  const node: CommonNodeOptions = {
    id: Number(NAME.split('-').at(-1)) + 1,
    address: ADDRESS,
    peers: PEERS,
    clusterState: CLUSTER_STATE_FILE ? { file: CLUSTER_STATE_FILE } : CLUSTER_STATE,
    // A further node, or one that has lost its data, joins by itself.
    join: true,
    autopilot: { voters: PEERS.length },
    directory: DATA,
    operationsAddress: OPERATIONS,
    authToken: { file: join(TOKENS, 'peer') },
    credentials: {
      operator: { role: 'admin', token: { file: join(TOKENS, 'operator') } },
      application: { role: 'write', token: { file: join(TOKENS, 'application') } },
      prometheus: { role: 'monitor', token: { file: join(TOKENS, 'prometheus') } },
    },
    ...(TLS && { tls: { caFile: join(TLS, 'ca.crt'), certFile: join(TLS, 'tls.crt'), keyFile: join(TLS, 'tls.key') } }),
  };
  return { node, http: { host: HOST, port: PORT } };
}
