/** The rows of the scenario `tables`. Each import belongs to a new shop, so it starts in an empty range of both trees. */

export interface Customer {
  shop: number;
  id: number;
  email: string;
  name: string;
  cents: number;
}

/** The emails have no relation to the order of the keys. */
export function customers(shop: number, first: number, count: number): Customer[] {
  return Array.from({ length: count }, (_, at) => {
    const id = first + at;
    const email = `${(Math.imul(id, 0x9e37_79b1) >>> 0).toString(16)}@example.com`;
    return { shop, id, email, name: `Customer ${id}`, cents: id % 9999 };
  });
}

/** Returns the first ID of a random page that is full. */
export function randomPageStart(rows: number, limit: number): number {
  return Math.floor(Math.random() * (rows - limit));
}
