/** The models of a single value: a register, with or without compare-and-set. */
import { accepted, type Model, type Precision, REJECTED } from '../model.ts';
import type { Operation } from '../operation.ts';
import { describeScalar, heldValue, mergeUnseen, type Scalar } from './scalar.ts';

/** A read or a write of a register. */
export type RegisterInput = { readonly type: 'read' } | { readonly type: 'write'; readonly value: Scalar };

/** The value that a read has returned. The output of a write is ignored. */
export type RegisterOutput = Scalar;

/** Returns the model of a single value with read and write operations. */
export function registerModel(initialValue: Scalar = null): Model<RegisterInput, RegisterOutput, Scalar> {
  return {
    name: 'register',
    initial: () => initialValue,
    step(state, input, output) {
      if (input.type === 'write') {
        return accepted(input.value);
      }
      return output === undefined || output === state ? accepted(state) : REJECTED;
    },
    key: (state) => JSON.stringify(state),
    isReadOnly: (input) => input.type === 'read',
    isOverwrite: (input) => input.type === 'write',
    values: {
      writtenBy: (input) => (input.type === 'write' ? heldValue(input.value) : null),
      neededBy: (input, output) => (input.type === 'read' ? [heldValue(output)] : []),
      isHeld: (state, { value }) => state === value,
    },
    simplify(operations) {
      const merge = mergeUnseen(new Set(operations.flatMap((operation) => readBy(operation))));
      return (input) => (input.type === 'write' ? { type: 'write', value: merge(input.value) } : input);
    },
    describe: describeRegister,
    describeState: (state) => describeScalar(state),
  };
}

function readBy(operation: Operation<RegisterInput, RegisterOutput>): readonly Scalar[] {
  return operation.type === 'ok' && operation.input.type === 'read' ? [operation.output] : [];
}

/** Returns `read → 1` or `write 1`, with a question mark for an unknown outcome. */
function describeRegister(input: RegisterInput, output: Scalar | undefined): string {
  if (input.type === 'read') {
    return `read → ${output === undefined ? '?' : describeScalar(output)}`;
  }
  return `write ${describeScalar(input.value)}${output === undefined ? ' → ?' : ''}`;
}

/** A read, a write, or a compare-and-set that stores `to` if the value is `from`. */
export type CasRegisterInput = RegisterInput | { readonly type: 'cas'; readonly from: Scalar; readonly to: Scalar };

/** The value that a read has returned, or whether a `cas` has replaced the value. The output of a write is ignored. */
export type CasRegisterOutput = Scalar;

/** Returns the model of a single value with read, write and compare-and-set operations. */
export function casRegisterModel(initialValue: Scalar = null): Model<CasRegisterInput, CasRegisterOutput, Scalar> {
  return {
    name: 'compare-and-set register',
    initial: () => initialValue,
    step(state, input, output) {
      if (input.type === 'write') {
        return accepted(input.value);
      }
      if (input.type === 'read') {
        return output === undefined || output === state ? accepted(state) : REJECTED;
      }
      const isReplaced = state === input.from;
      if (output !== undefined && output !== isReplaced) {
        return REJECTED;
      }
      if (isReplaced) {
        return accepted(input.to);
      }
      return output === undefined ? REJECTED : accepted(state);
    },
    key: (state) => JSON.stringify(state),
    isReadOnly: (input, output) => input.type === 'read' || (input.type === 'cas' && output === false),
    isOverwrite: (input) => input.type === 'write',
    values: {
      writtenBy(input, output) {
        if (input.type === 'write') {
          return heldValue(input.value);
        }
        return input.type === 'cas' && output !== false ? heldValue(input.to) : null;
      },
      neededBy(input, output) {
        if (input.type === 'read') {
          return [heldValue(output)];
        }
        return input.type === 'cas' && output === true ? [heldValue(input.from)] : [];
      },
      isHeld: (state, { value }) => state === value,
    },
    simplify(operations, precision) {
      const merge = mergeUnseen(new Set(operations.flatMap((operation) => seenBy(operation, precision))));
      return (input) => {
        if (input.type === 'write') {
          return { type: 'write', value: merge(input.value) };
        }
        return input.type === 'cas' ? { ...input, to: merge(input.to) } : input;
      };
    },
    describe(input, output) {
      if (input.type !== 'cas') {
        return describeRegister(input, output);
      }
      return `cas ${describeScalar(input.from)} to ${describeScalar(input.to)} → ${describeCasOutput(output)}`;
    },
    describeState: (state) => describeScalar(state),
  };
}

/**
 * Returns the values that an operation has read or compared with, which `simplify` must keep distinct. With
 * `approximate`, the expected value of a `cas` that did not match is left out.
 */
function seenBy(operation: Operation<CasRegisterInput, CasRegisterOutput>, precision: Precision): readonly Scalar[] {
  const { type, input } = operation;
  if (input.type === 'cas') {
    const isMismatch = type === 'ok' && operation.output === false;
    return isMismatch && precision === 'approximate' ? [] : [input.from];
  }
  return type === 'ok' && input.type === 'read' ? [operation.output] : [];
}

/** Describes the outcome of a compare-and-set. */
export function describeCasOutput(output: unknown): string {
  if (output === undefined) {
    return '?';
  }
  return output === true ? 'done' : 'not done';
}
