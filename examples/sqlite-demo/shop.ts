/** The demo's database logic: sells items, and restocks them when they run out. */
import { type Database, sql, type View } from 'zlayer-sqlite';

export const MIGRATIONS = {
  '001-shop': `CREATE TABLE item (name TEXT PRIMARY KEY, stock INTEGER NOT NULL);
    CREATE TABLE delivery (id INTEGER PRIMARY KEY, item TEXT NOT NULL REFERENCES item, count INTEGER NOT NULL);
    CREATE TABLE sale (id INTEGER PRIMARY KEY, item TEXT NOT NULL REFERENCES item, count INTEGER NOT NULL);
    CREATE INDEX sale_by_item ON sale (item, count);
    INSERT INTO item VALUES ('pen', 0), ('cup', 0), ('lamp', 0), ('book', 0)`,
};
export const ITEMS = ['pen', 'cup', 'lamp', 'book'] as const;
export const DELIVERED_COUNT = 200;

export interface Order {
  /** An idempotency key: a retried order is applied once. */
  readonly id: string;
  readonly item: string;
  readonly count: number;
}

export interface ItemBook {
  readonly name: string;
  readonly stock: number;
  readonly delivered: number;
  readonly sold: number;
}

/** Resolves with the ID of the sale, or with null if the stock is insufficient. */
export function sell(database: Database, { id, item, count }: Order): Promise<number | null> {
  return database.transaction(
    (transaction) => {
      const { stock } = transaction.get<{ stock: number }>(sql`SELECT stock FROM item WHERE name = ${item}`) ?? {
        stock: 0,
      };
      if (stock < count) return null;
      transaction.run(sql`UPDATE item SET stock = ${stock - count} WHERE name = ${item}`);
      return Number(transaction.run(sql`INSERT INTO sale (item, count) VALUES (${item}, ${count})`).lastInsertRowid);
    },
    { id },
  );
}

/** Restocks an item. If several nodes try at the same time, only the first delivery is made. */
export function deliver(database: Database, item: string): Promise<void> {
  return database.transaction((transaction) => {
    const found = transaction.get<{ stock: number }>(sql`SELECT stock FROM item WHERE name = ${item}`);
    if (found === undefined || found.stock >= DELIVERED_COUNT / 10) return;
    transaction.run(sql`UPDATE item SET stock = stock + ${DELIVERED_COUNT} WHERE name = ${item}`);
    transaction.run(sql`INSERT INTO delivery (item, count) VALUES (${item}, ${DELIVERED_COUNT})`);
  });
}

export function readBooks(view: View): ItemBook[] {
  return view.all<ItemBook>(sql`SELECT name, stock,
    (SELECT coalesce(sum(count), 0) FROM delivery WHERE item = name) AS delivered,
    (SELECT coalesce(sum(count), 0) FROM sale WHERE item = name) AS sold FROM item ORDER BY rowid`);
}

/** True if no stock is negative, and every delivered item is either in stock or sold. */
export function areRight(books: readonly ItemBook[]): boolean {
  return books.every(({ stock, delivered, sold }) => stock >= 0 && delivered - sold === stock);
}

/** Counts the sales that are missing from the database. */
export function countMissing(view: View, sales: readonly number[]): number {
  const query = sql`SELECT count(*) AS count FROM json_each(${JSON.stringify(sales)})
    WHERE value NOT IN (SELECT id FROM sale)`;
  return view.get<{ count: number }>(query)?.count ?? 0;
}
