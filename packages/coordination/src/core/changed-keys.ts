/**
 * No key may be changed twice in one revision. As in etcd, deletes may overlap, and so may the two branches of a nested
 * transaction, of which one runs.
 *
 * etcd overlooks one case: a nested transaction that deletes what another one before it has put. It is refused here.
 */
import { CoordinationError } from '../errors.ts';
import type { Operation, TransactionRequest } from './requests.ts';
import { isWithin, type KeyText, keyText, type Span, spanOf } from './rows.ts';

interface ChangedKeys {
  readonly puts: ReadonlySet<KeyText>;
  readonly deletes: readonly Span[];
}

/** @throws CoordinationError `DUPLICATE_KEY` */
export function checkKeysChangeOnce({ success, failure }: TransactionRequest): void {
  changedKeys(success);
  changedKeys(failure);
}

function changedKeys(operations: readonly Operation[]): ChangedKeys {
  const puts = new Set<KeyText>();
  const deletes: Span[] = [];
  for (const operation of operations) {
    const own = changedBy(operation);
    for (const key of own.puts) {
      if (puts.has(key) || deletes.some((span) => isWithin(key, span))) {
        throw duplicate(key);
      }
    }
    for (const key of puts) {
      if (own.deletes.some((span) => isWithin(key, span))) {
        throw duplicate(key);
      }
    }
    for (const key of own.puts) {
      puts.add(key);
    }
    deletes.push(...own.deletes);
  }
  return { puts, deletes };
}

function changedBy(operation: Operation): ChangedKeys {
  switch (operation.type) {
    case 'range':
      return { puts: new Set(), deletes: [] };
    case 'put':
      return { puts: new Set([keyText(operation.key)]), deletes: [] };
    case 'delete':
      return { puts: new Set(), deletes: [spanOf(operation)] };
    case 'transaction': {
      const [success, failure] = [changedKeys(operation.success), changedKeys(operation.failure)];
      return { puts: new Set([...success.puts, ...failure.puts]), deletes: [...success.deletes, ...failure.deletes] };
    }
  }
}

function duplicate(key: KeyText): CoordinationError {
  return new CoordinationError('DUPLICATE_KEY', `the transaction would change the key ${JSON.stringify(key)} twice`);
}
