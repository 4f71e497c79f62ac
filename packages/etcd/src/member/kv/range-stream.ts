/** etcd 3.7's `RangeStream`, which returns a range of any size as a sequence of messages. */
import type { RangeResponse } from 'zlayer-coordination';
import { StatusError, status } from '../../grpc/status.ts';
import type { RangeMessage } from '../../wire/messages.ts';
import type { Member } from '../member.ts';
import { rangeRequest } from './convert.ts';
import type { RangeReader } from './range-reader.ts';
import { keyAfter, PAGE_BYTES } from './scan-keys.ts';

const FIRST_KEYS = 10;

/**
 * Streams the range as of one revision, regardless of concurrent writes. The last message carries the header and the
 * count.
 * @throws StatusError for sort orders and revision filters, which etcd also rejects
 * @throws RevisionCompactedError if the revision is compacted during the scan
 */
export async function* rangeStream(
  member: Member,
  reader: RangeReader,
  message: RangeMessage,
  signal?: AbortSignal,
): AsyncGenerator<object, void, undefined> {
  rejectSortAndFilters(message);
  const request = rangeRequest(message);
  await member.read(message.serializable ? 'stale' : 'linearizable', () => null);
  const read = (key: Uint8Array, limit: number, atRevision: number): Promise<RangeResponse> =>
    reader.read({ ...request, key, limit, limitBytes: PAGE_BYTES, revision: atRevision }, signal);
  const limit = request.limit || Number.POSITIVE_INFINITY;
  let pageKeys = Math.min(FIRST_KEYS, limit);
  let page = await read(request.key, pageKeys, request.revision ?? 0);
  const header = member.header(page.revision);
  const atRevision = request.revision || page.revision;
  const { count } = page;
  let sent = page.keyValues.length;
  while (page.hasMore && sent < limit) {
    const last = page.keyValues.at(-1);
    if (last === undefined) {
      break;
    }
    yield { rangeResponse: { kvs: page.keyValues } };
    pageKeys = Math.min(10 * page.keyValues.length, limit - sent);
    page = await read(keyAfter(last.key), pageKeys, atRevision);
    sent += page.keyValues.length;
  }
  yield { rangeResponse: { header, kvs: page.keyValues, more: page.hasMore, count } };
}

function rejectSortAndFilters({ sortOrder, sortTarget, ...message }: RangeMessage): void {
  const { minModRevision, maxModRevision, minCreateRevision, maxCreateRevision } = message;
  if (sortTarget !== 0 || sortOrder > 1) {
    throw new StatusError(status.UNIMPLEMENTED, 'RangeStream does not support custom sort orders');
  }
  if ([minModRevision, maxModRevision, minCreateRevision, maxCreateRevision].some((revision) => revision !== 0n)) {
    throw new StatusError(status.UNIMPLEMENTED, 'RangeStream does not support revision filters');
  }
}
