/** Runs one member of the installed etcd, and generates its load over gRPC. Serves the same RPC methods as a node. */
import { spawn } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { type ClientHttp2Session, connect } from 'node:http2';
import { createInterface } from 'node:readline';
import { setTimeout as sleep } from 'node:timers/promises';
import { BusyError } from 'zlayer-consensus';
import { serveRpc } from '../../shared/rpc.ts';
import { runSchedule } from '../support/fixed-rate.ts';
import { keyOf } from '../support/key-value.ts';
import { offer, runLoad } from '../support/load.ts';
import type { MemberMethods } from './systems.ts';

/** Calls beyond this many in flight count as rejected, which protects this process and the member. */
const CALLS_MAX = 20_000;
const REJECTION = new BusyError('requests', 'too many requests');
const RESOURCE_EXHAUSTED = '8';
const TICK_US = 10_000;

let session: ClientHttp2Session;
let clientUrl = '';
let pid: number | undefined;
let [calls, waiting] = [0, 0];

/** Encodes a length-delimited protobuf field. `text` must be ASCII and shorter than 2 MiB. */
function field(number: number, text: string): Buffer {
  const { length } = text;
  const head = [(number << 3) | 2, length | 0x80, (length >> 7) | 0x80, length >> 14];
  return Buffer.concat([Buffer.from(head), Buffer.from(text)]);
}

/** Returns a function that cycles through `keys` keys. It writes values if `bytes` is set, and reads otherwise. */
function caller({ keys, bytes }: { keys: number; bytes?: number }, timeout = '10S'): () => Promise<void> {
  const value = bytes === undefined ? [] : [field(2, 'v'.repeat(bytes - keyOf(0).length))];
  const path = `/etcdserverpb.KV/${bytes === undefined ? 'Range' : 'Put'}`;
  const headers = { ':method': 'POST', ':path': path, 'content-type': 'application/grpc', 'grpc-timeout': timeout };
  return () =>
    new Promise((resolve, reject) => {
      if (waiting >= CALLS_MAX) {
        throw REJECTION;
      }
      calls += 1;
      waiting += 1;
      const message = Buffer.concat([Buffer.alloc(5), field(1, keyOf(calls % keys)), ...value]);
      message.writeUInt32BE(message.length - 5, 1);
      let status: unknown;
      const onHeaders = (received: Readonly<Record<string, unknown>>): void => {
        status = received['grpc-status'];
      };
      const stream = session.request(headers).on('response', onHeaders).on('trailers', onHeaders).on('error', reject);
      stream.resume().end(message);
      stream.on('close', () => {
        waiting -= 1;
        if (status === '0') {
          resolve();
        } else {
          reject(status === RESOURCE_EXHAUSTED ? REJECTION : new Error(`the call failed with gRPC status ${status}`));
        }
      });
    });
}

serveRpc<MemberMethods>({
  async start({ nodeId, directory, addresses, clientAddress }) {
    const address = addresses[nodeId - 1] ?? '';
    clientUrl = `http://${clientAddress}`;
    const flags = [
      ...[`--name=n${nodeId}`, `--data-dir=${directory}`, `--quota-backend-bytes=${8 * 2 ** 30}`],
      ...[`--listen-client-urls=${clientUrl}`, `--advertise-client-urls=${clientUrl}`],
      ...[`--listen-peer-urls=http://${address}`, `--initial-advertise-peer-urls=http://${address}`],
      `--initial-cluster=${addresses.map((each, at) => `n${at + 1}=http://${each}`).join(',')}`,
    ];
    // With pdeathsig, the kernel kills etcd when this process exits, even after a SIGKILL.
    const child = spawn('setpriv', ['--pdeathsig=KILL', 'etcd', ...flags], { stdio: ['ignore', 'ignore', 'pipe'] });
    pid = child.pid;
    await new Promise<void>((resolve, reject) => {
      child.once('error', reject).once('exit', (code) => reject(new Error(`etcd exited with code ${code}`)));
      createInterface({ input: child.stderr }).on('line', (line) => line.includes('ready to serve') && resolve());
    });
    session = connect(clientUrl, { maxSessionMemory: 1024 });
    return { address };
  },
  propose: (params) => runLoad(caller(params), params.load),
  read: ({ keys, load }) => runLoad(caller({ keys }), load),
  'propose-on-schedule': (params) => runSchedule(caller(params), params.schedule),
  'read-on-schedule': ({ keys, schedule }) => runSchedule(caller({ keys }), schedule),
  offer: (params) => offer(caller(params), params.load),
  async 'propose-until-done'({ bytes }) {
    const put = caller({ keys: 1, bytes }, '200m');
    while ((await put().catch(() => 'failed')) === 'failed') {
      await sleep(1);
    }
    return null;
  },
  async status() {
    const response = await fetch(`${clientUrl}/v3/maintenance/status`, { method: 'POST', body: '{}' });
    const { header, leader, raftTerm } = JSON.parse(await response.text());
    const [userTicks, systemTicks] = readFileSync(`/proc/${pid}/stat`, 'utf8').split(' ').slice(13, 15);
    const cpuUs = (Number(userTicks) + Number(systemTicks)) * TICK_US;
    return { isLeader: header.member_id === leader, term: Number(raftTerm), cpuUs };
  },
});
