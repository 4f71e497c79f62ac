/** What the demo does with its database: stock is sold, and delivered anew when it is sold out. */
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
  /** Chosen by the customer, who repeats the order until it is known what became of it: it counts once. */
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

/** Resolves with the number of the sale, or with null if too few are left. */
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

/** Several nodes may find an item sold out at the same time: it is delivered once. */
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

/** Is everything that was delivered either there or sold, and was never more sold than that? */
export function areRight(books: readonly ItemBook[]): boolean {
  return books.every(({ stock, delivered, sold }) => stock >= 0 && delivered - sold === stock);
}

/** How many of these sales the database does not have. */
export function countMissing(view: View, sales: readonly number[]): number {
  const query = sql`SELECT count(*) AS count FROM json_each(${JSON.stringify(sales)})
    WHERE value NOT IN (SELECT id FROM sale)`;
  return view.get<{ count: number }>(query)?.count ?? 0;
}
