/** One application on tables and in memory, for the tests of a restore to a moment. */
import { appBuilder } from 'zlayer-consensus/app';
import { table, tableBuilder } from 'zlayer-consensus-lmdb';

export const PAID = 'paid';

interface Order {
  tenant: string;
  id: string;
  status: string;
  /** A replay gives the same only with the cluster's secret, and the entry's position, time and tag. */
  code: number;
}

interface Release {
  readonly onRefund?: (id: string) => unknown;
  /** The status of a new order. */
  readonly status?: string;
}

const newOrder = (id: string, status: string): Order => ({ tenant: 't1', id, status, code: Math.random() });
const byId = (orders: Iterable<Order>) => Object.fromEntries(Array.from(orders, (order) => [order.id, order]));

function inMemory({ onRefund = () => undefined, status = PAID }: Release) {
  const { command, query, effect, define } = appBuilder(() => ({ orders: new Map<string, Order>() }));
  const payBack = effect({ run: async (id: string) => void (await onRefund(id)) });
  const erase = command({ run: ({ orders }, id: string) => void orders.delete(id) });
  const commands = {
    erase,
    place: command({ run: ({ orders }, id: string) => void orders.set(id, newOrder(id, status)) }),
    refund: command({
      run({ orders }, id: string, { emit }) {
        const order = orders.get(id);
        if (order?.status !== PAID) {
          return false;
        }
        order.status = 'refunded';
        emit(payBack, id);
        return true;
      },
    }),
    eraseSoon: command({ run: (_state, id: string, { schedule }) => void schedule(id, erase, id, { afterMs: 0 }) }),
    purge: command({ run: ({ orders }) => orders.clear() }),
    restoreOrder: command({
      run: ({ orders }, { value }: { value: Order }) => void (orders.has(value.id) || orders.set(value.id, value)),
    }),
  };
  return define({
    commands,
    queries: { all: query({ run: ({ orders }) => byId(orders.values()) }) },
    effects: { payBack },
  });
}

function onTables({ onRefund = () => undefined, status = PAID }: Release) {
  const { command, query, effect, define } = tableBuilder({
    orders: table<Order>().key('tenant', 'id').index('status', ['status']),
  });
  const keyOf = (id: string) => ({ tenant: 't1', id });
  const payBack = effect({ run: async (id: string) => void (await onRefund(id)) });
  const erase = command({ run: ({ orders }, id: string) => void orders.delete(keyOf(id)) });
  const commands = {
    erase,
    place: command({ run: ({ orders }, id: string) => void orders.insert(newOrder(id, status)) }),
    refund: command({
      run({ orders }, id: string, { emit }) {
        if (orders.get(keyOf(id))?.status !== PAID) {
          return false;
        }
        orders.update(keyOf(id), (order) => {
          order.status = 'refunded';
        });
        emit(payBack, id);
        return true;
      },
    }),
    eraseSoon: command({ run: (_db, id: string, { schedule }) => void schedule(id, erase, id, { afterMs: 0 }) }),
    purge: command({ run: ({ orders }) => void [...orders.range()].map(({ id }) => orders.delete(keyOf(id))) }),
    restoreOrder: command({
      run: ({ orders }, order: Order) => void (orders.has(keyOf(order.id)) || orders.insert(order)),
    }),
  };
  return define({
    commands,
    queries: { all: query({ run: ({ orders }) => byId(orders.range()) }) },
    effects: { payBack },
  });
}

export function ordersApp(kind: 'tables' | 'memory', release: Release = {}): ReturnType<typeof inMemory> {
  // Safe: the calls that the tests make from a program have the same types in both.
  return kind === 'memory' ? inMemory(release) : (onTables(release) as unknown as ReturnType<typeof inMemory>);
}
