import assert from 'node:assert/strict';
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { DatabaseSync } from 'node:sqlite';
import { describe, type TestContext, test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { freeAddresses } from '../../../test/support/free-addresses.ts';
import { NodeProcess } from '../../../test/support/node-process.ts';

const PROGRAM = fileURLToPath(new URL('../../../examples/shop/shop.ts', import.meta.url));
const IDS = [1, 2, 3];
/** Number of sales between a kill and a restart. */
const SALES_BETWEEN = 15;
const PENS = 300;

/** Runs the example's processes and collects their output. */
class Shop {
  readonly directory: string = mkdtempSync(join(tmpdir(), 'zlayer-shop-'));
  readonly sales: number[] = [];
  readonly #peers: readonly string[];
  readonly #nodes = new Map<number, NodeProcess>();
  readonly #soldOut = new Set<number>();
  #failure: Error | null = null;
  #onEvent: () => void = () => undefined;

  constructor(t: TestContext, peers: readonly string[]) {
    this.#peers = peers;
    t.after(async () => {
      await Promise.all(IDS.map((id) => this.kill(id)));
      rmSync(this.directory, { recursive: true });
    });
  }

  start(id: number): void {
    const shop = new NodeProcess(null, [PROGRAM, `${id}`, ...this.#peers], { cwd: this.directory });
    this.#nodes.set(id, shop);
    shop.child.on('close', (code) => {
      if (code !== null) {
        this.#failure = new Error(`node ${id} exited unexpectedly:\n${shop.stderr}`);
      }
      this.#onEvent();
    });
    createInterface({ input: shop.child.stdout }).on('line', (line) => {
      if (line === 'sold out') {
        this.#soldOut.add(id);
      } else {
        this.sales.push(Number(line.replace('sale ', '')));
      }
      this.#onEvent();
    });
  }

  async kill(id: number): Promise<void> {
    await this.#nodes.get(id)?.kill();
  }

  async whenSoldOut(): Promise<void> {
    while (this.#soldOut.size < IDS.length) {
      await this.#nextEvent();
    }
  }

  /** Resolves after `count` more sales. */
  async sell(count: number): Promise<void> {
    const enough = this.sales.length + count;
    while (this.sales.length < enough) {
      await this.#nextEvent();
    }
  }

  async #nextEvent(): Promise<void> {
    if (this.#failure !== null) {
      throw this.#failure;
    }
    await new Promise<void>((resolve) => {
      this.#onEvent = resolve;
    });
  }
}

describe("the README's first program", () => {
  test('is identical to examples/shop/shop.ts', () => {
    const readme = readFileSync(new URL('../README.md', import.meta.url), 'utf8');
    assert.ok(readme.includes(`\`\`\`ts\n${readFileSync(PROGRAM, 'utf8')}\`\`\``));
  });

  test('sells each item once, although every node is killed with kill -9', async (t) => {
    const shop = new Shop(t, await freeAddresses(IDS.length));
    for (const id of IDS) {
      shop.start(id);
    }
    for (const id of IDS) {
      await shop.sell(SALES_BETWEEN);
      await shop.kill(id);
      await shop.sell(SALES_BETWEEN);
      shop.start(id);
    }
    await shop.whenSoldOut();
    await Promise.all(IDS.map((id) => shop.kill(id)));
    for (const id of IDS) {
      // Each node's file is an ordinary SQLite database.
      const database = new DatabaseSync(join(shop.directory, 'data', `${id}`, 'db'));
      const totals = database.prepare('SELECT stock, sum(count) AS sold FROM item JOIN sale ON item = name').get();
      assert.deepEqual({ ...totals }, { stock: 0, sold: PENS });
      const numbers = database.prepare('SELECT id FROM sale').all();
      // Every acknowledged sale exists, and was acknowledged once.
      const acknowledged = new Set(shop.sales);
      assert.equal(acknowledged.size, shop.sales.length);
      for (const { id: number } of numbers) {
        acknowledged.delete(Number(number));
      }
      assert.deepEqual([...acknowledged], []);
      database.close();
    }
  });
});
