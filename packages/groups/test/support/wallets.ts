/** Wallets that pay each other: a timer debits one, and its effect credits another. The sum reveals a lost or doubled write. */

import assert from 'node:assert/strict';
import { appBuilder } from 'zlayer-consensus/app';
import { handleOf } from 'zlayer-consensus/extension';
import type { Kind } from '../../src/index.ts';
import type { TestHosts } from './test-hosts.ts';

export const OPENING_CREDITS = 100;

export interface Wallet {
  credits: number;
  /** The payments that the timer has yet to make. */
  left: number;
  /** The payments whose effect has no outcome yet. */
  unsettled: number;
  dead: number;
  /** Written by callers, and unrelated to the credits. */
  notes: number[];
}

/** `count` payments of one credit each. */
interface Order {
  readonly to: string;
  readonly count: number;
  readonly afterMs: number;
  readonly everyMs: number;
}

interface WalletCalls {
  readonly commands: {
    open(order: Order): Promise<unknown>;
    cancelOrder(): Promise<unknown>;
    credit(input?: undefined, options?: { idempotencyKey: string }): Promise<unknown>;
    note(id: number): Promise<unknown>;
  };
  readonly queries: { get(): Promise<Wallet> };
}

/** Both kinds have the same code, and pay groups of the kind `wallet`. */
export type WalletKinds = Readonly<Record<'wallet' | 'payer', Kind<Wallet, WalletCalls>>>;

export interface WalletOptions {
  readonly maxAttempts: number;
  /** An effect waits for this long before its write, and ignores its signal. */
  readonly effectMs: number;
  /** If false, a drain does not compare the states, as for tenants. Default true. */
  readonly hasChecksums?: boolean;
  /** Called with the key of an effect when an attempt begins. */
  readonly onAttempt?: (key: string) => void;
  /** Called with the error of each write of an effect that fails. */
  readonly onFailure?: (error: unknown, hasReplicaStopped: boolean) => void;
}

export function walletKinds(
  hosts: () => TestHosts<WalletKinds>,
  { maxAttempts, effectMs, hasChecksums = true, onAttempt, onFailure }: WalletOptions,
): WalletKinds {
  const wallet: WalletKinds['wallet'] = {
    instantiate(host, { local }) {
      const running = hosts().machine(local.hostId).running ?? assert.fail('the host is down');
      let isStopped = (): boolean => false;
      const app = walletApp(maxAttempts, async (to, idempotencyKey) => {
        onAttempt?.(idempotencyKey);
        await new Promise<void>((resolve) => running.process.setTimer(effectMs, resolve));
        const started = running.host ?? assert.fail('the host is starting');
        try {
          await started.group('wallet', to).commands.credit(undefined, { idempotencyKey });
        } catch (error) {
          onFailure?.(error, isStopped());
          throw error;
        }
      });
      const instance = app.instantiate(host);
      if (!hasChecksums) {
        Object.defineProperty(instance.stateMachine, 'checksum', { value: undefined });
      }
      return {
        ...instance,
        attach(node) {
          isStopped = () => handleOf(node).stopped !== null;
          instance.attach(node);
          return node;
        },
      };
    },
  };
  return { wallet, payer: wallet };
}

function walletApp(maxAttempts: number, deliver: (to: string, key: string) => Promise<void>) {
  const initialState = (): Wallet => ({ credits: 0, left: 0, unsettled: 0, dead: 0, notes: [] });
  const { command, query, effect, define } = appBuilder(initialState);
  const credit = command({ run: (wallet) => ++wallet.credits });
  const note = command({ run: (wallet, id: number) => wallet.notes.push(id) });
  const onResult = command({ run: (wallet, _outcome: unknown) => --wallet.unsettled });
  const onDead = command({
    run(wallet, _outcome: unknown) {
      wallet.unsettled -= 1;
      wallet.dead += 1;
    },
  });
  const send = effect({
    maxAttempts,
    maxBackoffMs: 1000,
    onResult,
    onDead,
    run: (to: string, { key }) => deliver(to, key),
  });
  const pay = command({
    run(wallet, to: string, { emit, cancel }) {
      Object.assign(wallet, { credits: wallet.credits - 1, left: wallet.left - 1, unsettled: wallet.unsettled + 1 });
      emit(send, to);
      return wallet.left === 0 && cancel('order');
    },
  });
  const open = command({
    run(wallet, { to, count, ...times }: Order, { schedule }) {
      Object.assign(wallet, { credits: wallet.credits + OPENING_CREDITS, left: count });
      schedule('order', pay, to, times);
    },
  });
  const cancelOrder = command({
    run(wallet, _input: undefined, { cancel }) {
      wallet.left = 0;
      cancel('order');
    },
  });
  return define({
    commands: { open, cancelOrder, credit, note },
    internalCommands: { pay, onResult, onDead },
    effects: { send },
    queries: { get: query({ run: (wallet) => ({ ...wallet, notes: [...wallet.notes] }) }) },
  });
}
