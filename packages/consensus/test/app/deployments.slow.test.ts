/**
 * A new release starts on the real files of the previous one: with `apply` and with commands, in memory and in LMDB.
 */
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { createHash } from 'node:crypto';
import { once } from 'node:events';
import { cpSync, globSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { basename, join } from 'node:path';
import { createInterface } from 'node:readline';
import { describe, type TestContext, test } from 'node:test';
import {
  type CommonNodeOptions,
  type ConsensusNode,
  ReplayDiffersError,
  startNode,
  type WithApp,
} from 'zlayer-consensus';
import { appBuilder, reject } from 'zlayer-consensus/app';
import { LmdbStateMachine, lmdbApp, type StateReadTransaction, type StateTransaction } from 'zlayer-consensus-lmdb';
import { freeAddresses } from '../../../../test/support/free-addresses.ts';
import { REAL_TIME_CONFIG } from '../../../../test/support/real-time.ts';
import { SOURCE_FLAGS } from '../../../../test/support/source-flags.ts';
import { temporaryDirectory } from '../../../../test/support/temporary-directory.ts';
import { until } from '../../../../test/support/until.ts';

interface Release {
  readonly fee: () => number;
  /** Changes the wording of errors and the order of properties. */
  readonly isReworded?: boolean;
}

interface Service {
  readonly node: WithApp<ConsensusNode<unknown, unknown>, object>;
  pay(isDeclined: boolean): Promise<unknown>;
  balance(): Promise<number>;
}

type Account = { balance: number; currency: string };

const DAY_MS = 86_400_000;
const OPENING: Account = Object.freeze({ balance: 1000, currency: 'EUR' });

function charged({ balance, currency }: Account, { fee, isReworded }: Release): Account {
  return isReworded ? { currency, balance: balance - fee() } : { balance: balance - fee(), currency };
}

const stored = (transaction: StateReadTransaction): Account =>
  transaction.table<string, Account>('accounts').get('one') ?? OPENING;

const chargeOnDisk = (transaction: StateTransaction, release: Release): void =>
  void transaction.table('accounts').put('one', charged(stored(transaction), release));

/** The input of a timer, with or without a shared reference, and in either order. */
const receipt = ({ isReworded }: Release) =>
  isReworded ? { to: { ...OPENING }, from: OPENING } : { from: OPENING, to: OPENING };

const declined = ({ isReworded }: Release) => ({ code: 'DECLINED', message: isReworded ? 'sorry' : 'no' });

function failure(release: Release): never {
  throw Object.assign(new Error('declined'), { details: declined(release) });
}

const KINDS: Record<string, (options: CommonNodeOptions, release: Release) => Promise<Service>> = {
  async 'apply in memory'(options, release) {
    const node = await startNode({
      ...options,
      initialState: () => ({ account: OPENING }),
      apply(state, isDeclined: boolean) {
        state.account = isDeclined ? failure(release) : charged(state.account, release);
      },
    });
    const session = node.session();
    return { node, pay: (is) => session.propose(is), balance: () => node.read(({ account }) => account.balance) };
  },
  async 'apply in LMDB'(options, release) {
    const stateMachine = new LmdbStateMachine<boolean, void>({
      directory: join(options.directory ?? '', 'state'),
      apply: (transaction, isDeclined) => (isDeclined ? failure(release) : chargeOnDisk(transaction, release)),
    });
    const node = await startNode({ ...options, stateMachine });
    const session = node.session();
    return { node, pay: (is) => session.propose(is), balance: () => node.read((view) => stored(view).balance) };
  },
  async 'commands in memory'(options, release) {
    const { command, define } = appBuilder(() => ({ account: OPENING }));
    const remind = command({ run: (_state, _receipt: object) => undefined });
    const pay = command({
      run(state, isDeclined: boolean, { schedule }) {
        schedule('reminder', remind, receipt(release), { afterMs: DAY_MS });
        return isDeclined
          ? reject(declined(release))
          : void Object.assign(state, { account: charged(state.account, release) });
      },
    });
    const node = await startNode({ ...options, app: define({ commands: { pay, remind } }) });
    return {
      node,
      pay: (is) => node.commands.pay(is, is ? { idempotencyKey: 'key' } : {}),
      balance: () => node.read(({ account }) => account.balance),
    };
  },
  async 'commands in LMDB'(options, release) {
    const { command, define } = appBuilder<StateTransaction, StateReadTransaction>();
    const remind = command({ run: (_transaction, _receipt: object) => undefined });
    const pay = command({
      run(transaction, isDeclined: boolean, { schedule }) {
        schedule('reminder', remind, receipt(release), { afterMs: DAY_MS });
        return isDeclined ? reject(declined(release)) : chargeOnDisk(transaction, release);
      },
    });
    const app = lmdbApp(define({ commands: { pay, remind } }), { directory: join(options.directory ?? '', 'state') });
    const node = await startNode({ ...options, app });
    return {
      node,
      pay: (is) => node.commands.pay(is, is ? { idempotencyKey: 'key' } : {}),
      balance: () => node.read((view) => stored(view).balance),
    };
  },
};

const SILENT = { debug: () => undefined, info: () => undefined, warn: () => undefined, error: () => undefined };

const isLock = (path: string): boolean => /lock/.test(basename(path));

/** Omits the log's high-water mark, which is written lazily, and brought up to date whenever the log is opened. */
function contentsOf(directory: string): readonly string[] {
  const paths = globSync(join(directory, '**')).filter(
    (path) => statSync(path).isFile() && !isLock(path) && basename(path) !== 'high-water',
  );
  return paths.sort().map((path) => `${path} ${createHash('sha256').update(readFileSync(path)).digest('hex')}`);
}

async function refusalOf(starting: Promise<Service>): Promise<ReplayDiffersError> {
  const error = await starting.then(
    ({ node }) => node.shutdown(),
    (thrown: unknown) => thrown,
  );
  assert.ok(error instanceof ReplayDiffersError, String(error));
  return error;
}

for (const [kind, open] of Object.entries(KINDS)) {
  describe(kind, () => {
    async function setUp(t: TestContext) {
      const [address = ''] = await freeAddresses(1);
      const root = temporaryDirectory();
      const directory = join(root, 'data');
      const config = { ...REAL_TIME_CONFIG, minFreeDiskBytes: 0 };
      const start = (release: Release) =>
        open({ id: 1, address, peers: [address], directory, config, logger: SILENT }, release);
      t.after(() => delete process.env['ZLAYER_ACCEPT_REPLAY']);
      /** Makes three payments, and leaves the files as a kill would once the checksum is saved. */
      const payAndCrash = async ({ node, pay }: Service): Promise<void> => {
        await Promise.allSettled([false, true, false, false].map(pay));
        const { snapshotStore } = node.raft.runtime;
        await until(async () => (await snapshotStore.loadChecksum())?.at.index === node.metrics().lastLogIndex);
        cpSync(directory, join(root, 'copy'), { recursive: true, filter: (path) => !isLock(path) });
        await node.shutdown();
        rmSync(directory, { recursive: true });
        cpSync(join(root, 'copy'), directory, { recursive: true });
        rmSync(join(root, 'copy'), { recursive: true });
      };
      return { directory, start, payAndCrash };
    }

    test('a changed fee is refused after a crash, and replays nothing after a graceful stop', async (t) => {
      const { directory, start, payAndCrash } = await setUp(t);
      await payAndCrash(await start({ fee: () => 1 }));
      const before = contentsOf(directory);
      const { message, logId, override } = await refusalOf(start({ fee: () => 5 }));
      assert.match(message, new RegExp(`entry ${logId.term}:${logId.index}.*previous release.*replace.*=${override}$`));
      assert.deepEqual(contentsOf(directory), before);

      const reworded = await start({ fee: () => 1, isReworded: true });
      await reworded.node.shutdown();
      const { node, pay, balance } = await start({ fee: () => 5 });
      await pay(false);
      assert.equal(await balance(), 1000 - 3 - 5);
      await node.shutdown();
    });

    test('the override starts an apply that is not deterministic, and accepts no later replay', async (t) => {
      const { start, payAndCrash } = await setUp(t);
      // In development, a rehearsal would refuse the command.
      const { env } = process;
      t.after(() => Object.assign(process, { env }));
      process.env = { ...env, NODE_ENV: 'production' };
      let calls = 0;
      const release = { fee: () => (calls += 1) };
      await payAndCrash(await start(release));
      const { override } = await refusalOf(start(release));
      process.env['ZLAYER_ACCEPT_REPLAY'] = `2-00000000,${override}`;
      await payAndCrash(await start(release));
      assert.notEqual((await refusalOf(start(release))).override, override);
    });
  });
}

test('an edit under node --watch keeps the state', { timeout: 120_000 }, async () => {
  const root = temporaryDirectory();
  const [address = ''] = await freeAddresses(1);
  const options = { id: 1, address, peers: [address], directory: join(root, 'data'), config: { minFreeDiskBytes: 0 } };
  const program = (fee: number): string => `
    import { startNode, stopOnSignals } from '${import.meta.resolve('zlayer-consensus')}';
    const apply = (account) => (account.balance -= ${fee});
    const node = await startNode({ ...${JSON.stringify(options)}, initialState: () => ({ balance: 1000 }), apply });
    stopOnSignals(() => node.shutdown());
    console.log('balance', await node.propose(null));`;
  const path = join(root, 'main.mjs');
  writeFileSync(path, program(1));
  const child = spawn(process.execPath, [...SOURCE_FLAGS, '--watch', path], { stdio: ['ignore', 'pipe', 'ignore'] });
  const exited = once(child, 'exit');
  const balances: string[] = [];
  try {
    for await (const line of createInterface(child.stdout)) {
      const found = /balance \d+|Failed running/.exec(line);
      if (found !== null && balances.push(found[0]) === 2) {
        break;
      }
      if (found !== null) {
        writeFileSync(path, program(5));
      }
    }
  } finally {
    child.kill();
    await exited;
  }
  assert.deepEqual(balances, ['balance 999', 'balance 994']);
});
