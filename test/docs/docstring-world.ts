/** Declarations that the examples in docstrings assume, such as a running `node`. */
export const WORLD = `
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http';
import { test } from 'node:test';

interface Put { readonly type: 'set'; readonly key: string; readonly value: number }
interface Transfer { readonly account: string; readonly amount: number }

declare const [authToken, tokenFile, ca, cert, key]: [string, string, string, string, string];
declare const node: ConsensusNode<Put, number, Map<string, number>>;
declare const stateMachine: StateMachine<Request, Response>;
declare const apply: (state: Map<string, number>, request: { key: string; value: number }) => number;
declare const client: { write(value: number): Promise<void> };
declare const wasCertainlyNotDone: (error: unknown) => boolean;
declare const recorder: HistoryRecorder<KeyValueInput, KeyValueOutput>;
declare class MyLogStore extends MemLogStore { constructor(directory: string) }
declare const createMyFixture: () => LogStoreFixture;
declare const createMyNetworkFixture: () => Promise<NetworkFixture>;
declare const raft: RaftService;
declare const app: {
  use(handler: RaftService): void;
  addHook(
    name: 'onRequest',
    hook: (request: { raw: IncomingMessage }, reply: { raw: ServerResponse; hijack(): void }, done: () => void) => void,
  ): void;
  all(path: string, handler: (c: { env: { incoming: IncomingMessage; outgoing: ServerResponse } }) => unknown): void;
};
declare const RESPONSE_ALREADY_SENT: unique symbol;
`;
