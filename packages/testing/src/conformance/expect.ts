/** Assertions shared by the storage suites. */
import assert from 'node:assert/strict';
import { isDeepStrictEqual } from 'node:util';
import { ConsensusError, type ErrorCode } from 'zlayer-consensus';
import type { Entry } from 'zlayer-consensus/ports';
import { isError } from 'zlayer-consensus/toolkit';

/** Asserts that the call rejects, rather than throws, with one of the given error codes. */
export async function expectRejection(
  call: () => Promise<unknown>,
  code: ErrorCode | readonly ErrorCode[],
): Promise<void> {
  await assert.rejects(call, (error: unknown) => {
    expectCode(error, code);
    return true;
  });
}

/** Asserts that `error` is a `ConsensusError` with one of the given codes. */
export function expectCode(error: unknown, code: ErrorCode | readonly ErrorCode[]): void {
  assert.ok(ConsensusError.is(error), `expected a ConsensusError, got ${String(error)}`);
  const codes = typeof code === 'string' ? [code] : code;
  assert.ok(codes.includes(error.code), `expected the code ${codes.join(' or ')}, got ${error.code}: ${error.message}`);
}

/** Joins the messages of an error and its causes. */
export function messagesOf(error: unknown): string {
  const messages: string[] = [];
  for (let next = error; isError(next); next = next.cause) {
    messages.push(next.message);
  }
  return messages.length === 0 ? String(error) : messages.join(': ');
}

/**
 * Marks a promise as handled, so that it causes no unhandled rejection if the case fails before awaiting it. Awaiting
 * the promise still throws.
 */
export function markHandled<Value>(promise: Promise<Value>): Promise<Value> {
  promise.catch(() => {});
  return promise;
}

/** Ignores the outcome of a call whose process is about to crash. */
export function abandon(promise: Promise<unknown>): void {
  promise.catch(() => {});
}

/** Asserts that the entries are equal in every field. Payloads are compared by content, whatever their array type. */
export function expectEntries(actual: readonly Entry[], expected: readonly Entry[]): void {
  assert.deepEqual(actual.map(describeEntry), expected.map(describeEntry));
  for (const [position, { payload }] of expected.entries()) {
    const found = actual[position]?.payload;
    assert.ok(found !== undefined && Buffer.compare(found, payload) === 0, `payload ${position} differs`);
  }
}

/** True if the entries are equal in every field. Payloads are compared by content, whatever their array type. */
export function isSameEntry(actual: Entry, expected: Entry): boolean {
  return (
    isDeepStrictEqual(describeEntry(actual), describeEntry(expected)) &&
    Buffer.compare(actual.payload, expected.payload) === 0
  );
}

function describeEntry({ logId, count, kind, timeMs, payload, membership }: Entry): object {
  return { logId: { ...logId }, count, kind, timeMs, payloadBytes: payload.byteLength, membership };
}

/** Returns pseudo-random bytes determined by `seed`. */
export function sampleBytes(length: number, seed: number): Uint8Array {
  const words = new Uint32Array(Math.ceil(length / 4));
  let state = Math.imul(seed, 2654435761) + 1;
  for (let position = 0; position < words.length; position += 1) {
    state = Math.imul(state, 1664525) + 1013904223;
    words[position] = state ^ (state >>> 15);
  }
  return new Uint8Array(words.buffer, 0, length);
}
