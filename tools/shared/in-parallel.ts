/** Maps items with at most `limit` calls in flight, preserving their order. No further item is started after a failure. */
export async function inParallel<Item, Result>(
  items: Iterable<Item>,
  limit: number,
  work: (item: Item) => Promise<Result>,
): Promise<readonly Result[]> {
  const results: Result[] = [];
  // The loops share one generator. A loop that throws closes it, which also stops the other loops.
  const rest = numbered(items);
  const loop = async (): Promise<void> => {
    for (const [position, item] of rest) {
      results[position] = await work(item);
    }
  };
  await Promise.all(Array.from({ length: limit }, loop));
  return results;
}

function* numbered<Item>(items: Iterable<Item>): Generator<readonly [number, Item], void> {
  let position = 0;
  for (const item of items) {
    yield [position, item];
    position += 1;
  }
}
