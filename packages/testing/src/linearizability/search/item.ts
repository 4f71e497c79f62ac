/**
 * Converts operations into the items that the search puts in order. A *required* item must appear in the order. An
 * *open* item may appear or be left out.
 */
import type { Model, Precision } from '../model.ts';
import type { Operation } from '../operation.ts';

/** An operation to place in the order. */
export interface Item<Input, Output> {
  readonly operation: Operation<Input, Output>;
  /** The operation's input, after `Model.simplify`. */
  readonly input: Input;
  /**
   * If true, the item must be placed before its return. Otherwise it may be placed at any time after its call, or
   * never.
   */
  readonly isRequired: boolean;
  /** The output that the item must produce, or `undefined` for any. */
  readonly output: Output | undefined;
  readonly callAt: number;
  /** The time of the return; `Infinity` for an open item. */
  readonly returnAt: number;
}

export interface ItemOptions<Input, Output> {
  /** Selects successful operations to treat as open. */
  readonly isOpen?: (operation: Operation<Input, Output>) => boolean;
  readonly precision?: Precision;
}

/**
 * Successful operations become required items, and operations with an unknown outcome become open items. Failed
 * operations and open read-only operations are dropped.
 */
export function itemsOf<Input, Output>(
  operations: readonly Operation<Input, Output>[],
  model: Pick<Model<Input, Output, unknown>, 'isReadOnly' | 'simplify'>,
  { isOpen = () => false, precision = 'exact' }: ItemOptions<Input, Output> = {},
): readonly Item<Input, Output>[] {
  const included = operations.flatMap((operation): readonly Opened<Input, Output>[] => {
    const { type, process, input, callAt } = operation;
    if (type === 'ok' && !isOpen(operation)) {
      return [{ operation, as: operation }];
    }
    const output = type === 'ok' ? operation.output : undefined;
    if (type === 'failed' || model.isReadOnly(input, undefined) || model.isReadOnly(input, output)) {
      return [];
    }
    return [{ operation, as: { type: 'unknown', process, input, callAt } }];
  });
  const simplify =
    model.simplify?.(
      included.map(({ as }) => as),
      precision,
    ) ?? ((input: Input): Input => input);
  return included.map(({ operation, as }) => {
    const { callAt } = as;
    const input = simplify(as.input);
    if (as.type === 'ok') {
      return { operation, input, isRequired: true, output: as.output, callAt, returnAt: as.returnAt };
    }
    return { operation, input, isRequired: false, output: undefined, callAt, returnAt: Number.POSITIVE_INFINITY };
  });
}

/**
 * An operation of the history. `as` is the form in which the search treats the operation: either unchanged, or with its
 * outcome made unknown.
 */
interface Opened<Input, Output> {
  readonly operation: Operation<Input, Output>;
  readonly as: Operation<Input, Output>;
}
