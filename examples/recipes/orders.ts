// orders.ts
import { appBuilder, reject } from 'zlayer-consensus/app';

interface Order {
  readonly tenant: string;
  readonly id: string;
}

/** Calls a webhook or publishes to a broker, with `key` as the idempotency key. It throws if that fails. */
type Publish = (order: Order, key: string, signal: AbortSignal) => Promise<void>;

interface Tenant {
  readonly orders: Map<string, 'placed' | 'announced' | 'failed'>;
  /** The number of messages that are pending or dead letters. */
  backlog: number;
}

export function ordersApp(publish: Publish, backlogMax = 10_000) {
  const { command, effect, define } = appBuilder(() => new Map<string, Tenant>());
  const announced = command({
    run(tenants, { input }: { input: Order }) {
      const tenant = tenants.get(input.tenant);
      if (tenant === undefined) return;
      tenant.orders.set(input.id, 'announced');
      tenant.backlog -= 1;
    },
  });
  const failed = command({
    run: (tenants, { input }: { input: Order }) => void tenants.get(input.tenant)?.orders.set(input.id, 'failed'),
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
    run(tenants, order: Order, { emit }) {
      const tenant = tenants.get(order.tenant) ?? { orders: new Map(), backlog: 0 };
      if (tenant.orders.has(order.id)) return reject({ code: 'EXISTS', status: 409 });
      if (tenant.backlog >= backlogMax) return reject({ code: 'BACKLOG_FULL', status: 429 });
      tenant.orders.set(order.id, 'placed');
      tenant.backlog += 1;
      tenants.set(order.tenant, tenant);
      return emit(announce, order);
    },
  });
  return define({ commands: { place }, internalCommands: { announced, failed }, effects: { announce } });
}
