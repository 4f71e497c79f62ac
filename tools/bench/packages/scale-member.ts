/** One of three nodes with a table of users in memory, for the scenario `scale`. */
import { setTimeout as sleep } from 'node:timers/promises';
import { type ConsensusNode, startNode } from 'zlayer-consensus';
import { serveRpc } from '../../shared/rpc.ts';
import { timeMs } from '../support/scenario.ts';

export type Shape = 'a plain object' | 'a Map';

export type MemberMethods = {
  /** Resolves with true on the leader. */
  readonly start: {
    readonly params: { id: number; peers: readonly string[]; directory: string; shape: Shape };
    readonly result: boolean;
  };
  readonly fill: { readonly params: { count: number }; readonly result: null };
  /** Writes a few times per second, too seldom for a snapshot. Resolves with the longest wait, in ms. */
  readonly trickle: { readonly params: { durationMs: number }; readonly result: number };
};

type Users = { readonly from: number; readonly count: number };
type Put = (name: string, user: object) => unknown;

const USERS_PER_REQUEST = 2000;
const ONLY_ERRORS = {
  debug() {},
  info() {},
  warn() {},
  error: (_fields: object, message: string) => console.error(message),
};
const LONG = { timeoutMs: 60_000 };

let node: ConsensusNode<Users, void>;

function addUsers(put: Put, { from, count }: Users): void {
  for (let id = from; id < from + count; id += 1) {
    put(`user-${id}`, { id, name: `user-${id}`, address: { city: 'Springfield', zip: id }, roles: ['member'] });
  }
}

serveRpc<MemberMethods>({
  async start({ id, peers, directory, shape }) {
    const options = { id, address: peers[id - 1] ?? '', peers, directory, logger: ONLY_ERRORS };
    node = await startNode({
      ...options,
      initialState: () => ({ object: {}, map: new Map<string, object>() }),
      apply: ({ object, map }, users: Users) =>
        addUsers((name, user) => (shape === 'a Map' ? map.set(name, user) : Reflect.set(object, name, user)), users),
    });
    return node.isLeader();
  },
  async fill({ count }) {
    for (let from = 0; from < count; from += USERS_PER_REQUEST) {
      await node.propose({ from, count: Math.min(USERS_PER_REQUEST, count - from) }, LONG);
    }
    return null;
  },
  async trickle({ durationMs }) {
    let longestMs = 0;
    for (const endMs = performance.now() + durationMs; performance.now() < endMs; await sleep(20)) {
      longestMs = Math.max(longestMs, await timeMs(() => node.propose({ from: 0, count: 1 }, LONG)));
    }
    return longestMs;
  },
});
