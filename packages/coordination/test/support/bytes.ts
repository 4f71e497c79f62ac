/** Converts test keys and values between strings and bytes. */
import type { KeyValue, PutRequest, Response } from '../../src/core/requests.ts';

export const bytes = (text: string): Uint8Array => new Uint8Array(Buffer.from(text, 'latin1'));

const text = (value: Uint8Array): string => Buffer.from(value).toString('latin1');

export const put = (key: string, value: string, lease = 0n): PutRequest => ({
  type: 'put',
  key: bytes(key),
  value: bytes(value),
  lease,
});

/** Returns `key=value` for each key of a range response; otherwise the error code or the response type. */
export function shown(response: Response): readonly string[] | string {
  if (response.type !== 'range') {
    return response.type === 'rejected' ? response.code : response.type;
  }
  return response.keyValues.map((each: KeyValue) => `${text(each.key)}=${text(each.value)}`);
}
