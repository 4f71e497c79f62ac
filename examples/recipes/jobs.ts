// jobs.ts
import { appBuilder } from 'zlayer-consensus/app';

const PAGE_SIZE = 50;
const { command, query, define } = appBuilder(() => ({ titles: new Map<number, string>(), ids: [] as number[] }));

/** Returns the position of the first ID that is greater than `id`. */
function positionAfter(ids: readonly number[], id: number): number {
  let [low, high] = [0, ids.length];
  while (low < high) {
    const middle = (low + high) >>> 1;
    if ((ids[middle] ?? id) <= id) low = middle + 1;
    else high = middle;
  }
  return low;
}

const add = command({
  run({ titles, ids }, title: string, { logId }) {
    titles.set(logId.index, title);
    ids.push(logId.index);
    return logId.index;
  },
});
const remove = command({
  run({ titles, ids }, id: number) {
    if (titles.delete(id)) ids.splice(positionAfter(ids, id) - 1, 1);
  },
});
const page = query({
  run({ titles, ids }, afterId: number) {
    const start = positionAfter(ids, afterId);
    return ids.slice(start, start + PAGE_SIZE).map((id) => ({ id, title: titles.get(id) }));
  },
});
export const app = define({ commands: { add, remove }, queries: { page } });
