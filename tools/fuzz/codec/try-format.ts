/**
 * What holds for all bytes of a format: they are refused with its error, or they are what their value is written as, so
 * that nothing in them was overlooked.
 */
import { ConsensusError } from '../../../packages/consensus/src/base/errors.ts';
import { Finding, type FrameOutcome } from '../run/target.ts';
import type { Format } from './formats.ts';

/** @throws Finding */
export function tryFormat(name: string, format: Format, bytes: Uint8Array): FrameOutcome {
  const value = readOrRefuse(name, format, bytes);
  if (value === REFUSED) {
    return 'refused';
  }
  const written = writeAgain(name, format, { value, bytes });
  // Where a value may be written in several ways, it must at least stay the same from then on.
  const expected = format.isCanonical ? bytes : writeAgain(name, format, { value: format.read(written), bytes });
  if (Buffer.compare(written, expected) !== 0) {
    throw new Finding(`${name}: taken, but written as ${Buffer.from(written).toString('hex')}`, bytes);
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
    throw new Finding(`${name}: refused with ${String(error)}, not ${refusal}`, bytes, error);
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
    throw new Finding(`${name}: taken, but can't be written: ${String(error)}`, bytes, error);
  }
}
