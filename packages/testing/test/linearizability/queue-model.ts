/** A FIFO queue, the example in the paper that defined linearizability. */
import { accepted, type Model, REJECTED } from '../../src/linearizability/model.ts';

export interface QueueInput {
  readonly type: 'enqueue' | 'dequeue';
  /** The value to enqueue. */
  readonly value?: string;
  /** The name of the queue, if there are several. */
  readonly queue?: string;
}

/** The dequeued value, or `null` for an enqueue. */
export type QueueOutput = string | null;

export function queueModel(): Model<QueueInput, QueueOutput, readonly string[]> {
  return {
    name: 'queue',
    initial: () => [],
    step(state, { type, value = '' }, output) {
      if (type === 'enqueue') {
        return accepted([...state, value]);
      }
      const [first, ...rest] = state;
      return first !== undefined && (output === undefined || output === first) ? accepted(rest) : REJECTED;
    },
    key: (state) => JSON.stringify(state),
    isReadOnly: () => false,
    describe: ({ type, value = '' }, output) => `${type} ${value}${output ?? ''}`,
    describeState: (state) => `[${state.join(' ')}]`,
  };
}
