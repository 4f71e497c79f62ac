/**
 * What holds for all bytes of a format: they are refused with its error, or they are what their value is written as, so
 * that nothing in them was overlooked.
 */
import { ConsensusError } from '../../../packages/consensus/src/base/errors.ts';
import { Finding, type FrameOutcome } from '../run/target.ts';
import type { Format } from './formats.ts';

/**
 * Checks that the bytes are either rejected with the format's error code, or re-encode to themselves, which shows that
 * the decoder ignored none of them.
 * @throws Finding otherwise
 */
export function tryFormat(name: string, format: Format, bytes: Uint8Array): FrameOutcome {
  const value = readOrRefuse(name, format, bytes);
  if (value === REFUSED) {
    return 'refused';
  }
  const written = writeAgain(name, format, { value, bytes });
  // If a value has several encodings, a second round trip must at least be stable.
  const expected = format.isCanonical ? bytes : writeAgain(name, format, { value: format.read(written), bytes });
  if (Buffer.compare(written, expected) !== 0) {
    throw new Finding(`${name}: accepted, but re-encodes to ${Buffer.from(written).toString('hex')}`, bytes);
  }
  return 'taken';
}

const REFUSED: unique symbol = Symbol('refused');

function readOrRefuse(name: string, { read, refusal }: Format, bytes: Uint8Array): unknown {
  try {
    return read(bytes);
  } catch (error) {
    if (ConsensusError.is(error) && error.code === refusal) {
      return REFUSED;
    }
    throw new Finding(`${name}: rejected with ${String(error)}, expected ${refusal}`, bytes, error);
  }
}

function writeAgain(
  name: string,
  { write }: Format,
  { value, bytes }: { readonly value: unknown; readonly bytes: Uint8Array },
): Uint8Array {
  try {
    return write(value);
  } catch (error) {
    throw new Finding(`${name}: accepted, but cannot be re-encoded: ${String(error)}`, bytes, error);
  }
}
