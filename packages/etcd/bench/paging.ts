/** Lists a prefix in pages, as Kubernetes does: at one revision, and through the members round-robin. */
import { keyAfter } from '../src/kv/scan-keys.ts';
import { ApiClient } from '../test/support/api-client.ts';
import { VALUE } from './callers.ts';

export const PAGED_KEYS = 40_000;
const KEYS_PER_PAGE = 500;
const PUTS_PER_TRANSACTION = 125;

interface Page {
  readonly header?: { readonly revision: bigint };
  readonly kvs?: readonly { readonly key: Buffer }[];
}

export class Pager {
  readonly #clients: readonly ApiClient[];

  constructor(addresses: readonly string[]) {
    this.#clients = addresses.map((address) => new ApiClient(address));
  }

  async fill(): Promise<void> {
    for (let first = 0; first < PAGED_KEYS; first += PUTS_PER_TRANSACTION) {
      const success = Array.from({ length: PUTS_PER_TRANSACTION }, (_, index) => ({
        requestPut: { key: Buffer.from(`page/${first + index}`), value: VALUE },
      }));
      await this.#clients[0]?.call('KV.Txn', { success });
    }
  }

  async list(): Promise<void> {
    let request: object = { key: Buffer.from('page/'), rangeEnd: Buffer.from('page0'), limit: KEYS_PER_PAGE };
    for (let number = 0; number < PAGED_KEYS / KEYS_PER_PAGE; number += 1) {
      const page: Page = (await this.#clients[number % this.#clients.length]?.call('KV.Range', request)) ?? {};
      const last = page.kvs?.[KEYS_PER_PAGE - 1];
      if (last === undefined) {
        throw new Error(`page ${number} is incomplete`);
      }
      request = { revision: page.header?.revision, ...request, key: keyAfter(last.key) };
    }
  }

  close(): void {
    for (const client of this.#clients) {
      client.close();
    }
  }
}
