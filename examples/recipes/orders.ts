// orders.ts
import { reject } from 'zlayer-consensus/app';
import { table, tableBuilder } from 'zlayer-consensus-lmdb';

interface Order {
  readonly tenant: string;
  readonly id: string;
}

/** Calls a webhook or publishes to a broker, with `key` as the idempotency key. It throws if that fails. */
type Publish = (order: Order, key: string, signal: AbortSignal) => Promise<void>;

const tables = {
  orders: table<Order & { status: 'placed' | 'announced' | 'failed' }>().key('tenant', 'id'),
  // The number of each tenant's messages that are pending or dead letters.
  backlogs: table<{ tenant: string; count: number }>().key('tenant'),
};

export function ordersApp(publish: Publish, backlogMax = 10_000) {
  const { command, query, effect, define } = tableBuilder(tables);
  const announced = command({
    run({ orders, backlogs }, { input }: { input: Order }) {
      backlogs.update(input, (backlog) => {
        backlog.count -= 1;
      });
      // `update` would throw if the order has been deleted meanwhile.
      if (!orders.has(input)) return;
      orders.update(input, (order) => {
        order.status = 'announced';
      });
    },
  });
  const failed = command({
    run({ orders }, { input }: { input: Order }) {
      if (!orders.has(input)) return;
      orders.update(input, (order) => {
        order.status = 'failed';
      });
    },
  });
  const announce = effect({
    run: (order: Order, { key, signal }) => publish(order, key, signal),
    // A receiver that hangs delays only the messages of its own tenant.
    queueOf: ({ tenant }) => tenant,
    maxAttempts: 5,
    onResult: announced,
    onDead: failed,
  });
  const place = command({
    run({ orders, backlogs }, { tenant, id }: Order, { emit }) {
      if (orders.has({ tenant, id })) return reject({ code: 'EXISTS', status: 409 });
      const { count } = backlogs.get({ tenant }) ?? backlogs.insert({ tenant, count: 0 });
      if (count >= backlogMax) return reject({ code: 'BACKLOG_FULL', status: 429 });
      orders.insert({ tenant, id, status: 'placed' });
      backlogs.update({ tenant }, (backlog) => {
        backlog.count += 1;
      });
      return emit(announce, { tenant, id });
    },
  });
  return define({
    commands: { place },
    queries: { statusOf: query({ run: ({ orders }, order: Order) => orders.get(order)?.status }) },
    internalCommands: { announced, failed },
    effects: { announce },
  });
}
