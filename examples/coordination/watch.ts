import { id, keys } from './node.ts';

keys.put(`orders/${id}`, 'new');
for await (const { revision, events } of keys.watch('orders/', { fromRevision: 1 })) {
  for (const { type, key, item } of events) console.log(revision, type, key, `${item?.value}`);
}
