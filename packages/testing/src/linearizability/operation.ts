/** Operations: the calls that clients made, with their times and outcomes. A history is a list of them. */

/** Identifies a client, connection or thread. It usually has at most one call in flight. */
export type ProcessId = number | string;

/** The fields common to all operations. */
export interface Call<Input> {
  readonly process: ProcessId;
  /** The request. Like the output, it must be a JSON value, because histories are written to files. */
  readonly input: Input;
  /**
   * The time of the call, on a clock shared by all processes of the history. Only the order of times matters: one
   * operation precedes another if it returned strictly before the other was called.
   */
  readonly callAt: number;
}

/** An operation that took effect and returned `output`. */
export interface OkOperation<Input, Output> extends Call<Input> {
  readonly type: 'ok';
  readonly output: Output;
  readonly returnAt: number;
}

/** An operation that definitely did not take effect, and never will. The check ignores it. */
export interface FailedOperation<Input> extends Call<Input> {
  readonly type: 'failed';
  readonly returnAt: number;
}

/** An operation that may take effect at any time after its call, even long after the client timed out, or never. */
export interface UnknownOperation<Input> extends Call<Input> {
  readonly type: 'unknown';
}

/** A call, its times and its outcome. */
export type Operation<Input, Output> = OkOperation<Input, Output> | FailedOperation<Input> | UnknownOperation<Input>;

/** Throws a `RangeError` for the first operation with invalid times. */
export function assertTimes(operations: readonly Operation<unknown, unknown>[]): void {
  for (const [index, operation] of operations.entries()) {
    const returnAt = operation.type === 'unknown' ? operation.callAt : operation.returnAt;
    if (!Number.isFinite(operation.callAt) || !Number.isFinite(returnAt) || returnAt < operation.callAt) {
      throw new RangeError(
        `operation ${index} is called at ${operation.callAt} and returns at ${returnAt}; times must be finite and in that order`,
      );
    }
  }
}
