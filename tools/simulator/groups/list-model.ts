/** The sequential specification of a group of the kind `list`. A group that does not exist has the empty text. */

import { accepted, type Model, perKey, REJECTED } from '../../../packages/testing/src/linearizability/model.ts';
import type { Operation } from '../../../packages/testing/src/linearizability/operation.ts';

export type ListInput =
  | { readonly type: 'read' | 'delete'; readonly key: string }
  | { readonly type: 'append'; readonly key: string; readonly item: string; readonly after?: string };

/**
 * Prepares the appends with an unknown outcome, of which the checker would otherwise try every order. One whose item no
 * call has returned cannot affect the verdict, and is removed. Any other can only have followed the text that preceded its
 * item in that output. No item may be part of another.
 */
export function resolveAppends(operations: readonly Operation<ListInput, string>[]): Operation<ListInput, string>[] {
  const outputs = operations.flatMap((operation) => (operation.type === 'ok' ? operation.output : []));
  return operations.flatMap((operation) => {
    const { type, input } = operation;
    if (type !== 'unknown' || input.type !== 'append') {
      return operation;
    }
    const seen = outputs.find((output) => output.includes(input.item));
    return seen === undefined
      ? []
      : { ...operation, input: { ...input, after: seen.slice(0, seen.indexOf(input.item)) } };
  });
}

/** A read or an append returns the text after it. A deletion returns `false` only if there is no group. */
export function listModel(): Model<ListInput, string, string> {
  const oneGroup: Model<ListInput, string, string> = {
    name: 'list',
    initial: () => '',
    step(text, input, output) {
      if (input.type === 'delete') {
        return output === 'false' && text !== '' ? REJECTED : accepted('');
      }
      if (input.type === 'append' && (input.after ?? text) !== text) {
        return REJECTED;
      }
      const next = input.type === 'append' ? text + input.item : text;
      return (output ?? next) === next ? accepted(next) : REJECTED;
    },
    key: (text) => text,
    isReadOnly: ({ type }) => type === 'read',
    isOverwrite: ({ type }, output) => type === 'delete' && output !== 'false',
    describe: (input, output) => `${input.type === 'append' ? `append ${input.item}` : input.type} → ${output ?? '?'}`,
    describeState: (text) => `'${text}'`,
  };
  return perKey(oneGroup, ({ key }) => key);
}
