/** Arguments as users give them, in JavaScript or from the environment: refused in the call that takes them. */
import { isCounter, isNodeId, type LogId, type LogIndex, type NodeId } from '../core/ids.ts';
import { describeValue } from './errors.ts';

/** @throws RangeError */
export function checkNodeId(id: NodeId): void {
  if (!isNodeId(id)) {
    throw new RangeError(`a node id is a positive safe integer, not ${describeValue(id)}`);
  }
}

/** @throws TypeError, RangeError */
export function checkNodeIds(ids: readonly NodeId[]): void {
  if (!Array.isArray(ids)) {
    throw new TypeError(`node ids are given as an array, not as ${describeValue(ids)}`);
  }
  for (const id of ids) {
    checkNodeId(id);
  }
}

/** @throws RangeError */
export function checkIndex(index: LogIndex): void {
  if (!isCounter(index)) {
    throw new RangeError(`terms and indexes are whole numbers, not ${describeValue(index)}`);
  }
}

/** @throws TypeError. `what`: in the words of the caller. */
export function checkFunction(what: string, value: unknown): void {
  if (typeof value !== 'function') {
    throw new TypeError(`${what} must be a function, not ${describeValue(value)}`);
  }
}

/** @throws TypeError. `what`: in the words of the caller. */
export function checkObject(what: string, value: unknown): asserts value is object {
  if (typeof value !== 'object' || value === null || Array.isArray(value)) {
    throw new TypeError(`${what} must be an object, not ${describeValue(value)}`);
  }
}

/** @throws TypeError, RangeError */
export function checkLogId(logId: LogId): void {
  checkObject('a position in the log', logId);
  for (const counter of [logId.term, logId.index]) {
    if (!isCounter(counter)) {
      throw new RangeError(`a position in the log is { term, index }, whole numbers, not ${describeValue(counter)}`);
    }
  }
}
