/** Asserts that a function throws a violation of the given property. */
import assert from 'node:assert/strict';
import { SafetyViolation } from '../../oracles/oracle.ts';

export function assertViolates(property: string, act: () => void): void {
  assert.throws(act, (error) => error instanceof SafetyViolation && error.property === property);
}
