import { openDatabase, sql } from 'zlayer-sqlite';

const [id = '1', ...peers] = process.argv.slice(2);
const database = await openDatabase({
  id: Number(id),
  address: peers[Number(id) - 1] ?? '',
  peers,
  directory: `data/${id}`,
  migrations: {
    '001-shop': `CREATE TABLE item (name TEXT PRIMARY KEY, stock INTEGER NOT NULL);
      CREATE TABLE sale (id INTEGER PRIMARY KEY, item TEXT REFERENCES item, count INTEGER NOT NULL);
      INSERT INTO item VALUES ('pen', 300)`,
  },
});

/** Returns the number of the sale, or null if too few are left. */
function sell(name: string, count: number): Promise<number | bigint | null> {
  return database.transaction(
    (transaction) => {
      const item = transaction.get<{ stock: number }>(sql`SELECT stock FROM item WHERE name = ${name}`);
      if (item === undefined || item.stock < count) return null;
      transaction.run(sql`UPDATE item SET stock = stock - ${count} WHERE name = ${name}`);
      return transaction.run(sql`INSERT INTO sale (item, count) VALUES (${name}, ${count})`).lastInsertRowid;
    },
    { timeoutMs: 60_000 },
  );
}

for (let sale = await sell('pen', 2); sale !== null; sale = await sell('pen', 2)) console.log('sale', sale);
console.log('sold out');
