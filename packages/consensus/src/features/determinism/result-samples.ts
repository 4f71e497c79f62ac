/**
 * Detects an `apply` that was changed without a new request version, by its results. A node keeps checksums of the
 * results of a few requests per second. It compares them when it replays those requests after a restart, and the leader
 * compares them with those in its members' reports. The samples are not replicated state, and never affect an outcome.
 */

import type { ApplyContext } from '../../base/ports/apply-function.ts';
import { crcOf } from '../../codec/crc.ts';
import type { ResultSample } from '../../codec/rpc/node-report.ts';
import { msgpackCodec } from '../../codec/value/msgpack-codec.ts';
import type { LogIndex, NodeId } from '../../core/ids.ts';

/** The first requests in each second of log time are sampled, so all nodes choose the same ones. */
const SAMPLES_PER_SECOND = 8;

/** Older samples are dropped. */
const RESULT_SAMPLES_MAX = 256;

const codec = msgpackCodec();

export class ResultSamples {
  /** Called after a sample was added. */
  onChange: () => void = () => undefined;
  readonly #onDifference: (message: string) => void;
  /** The samples recorded by the previous process. */
  #recorded: ReadonlyMap<LogIndex, ResultSample> = new Map();
  readonly #own = new Map<LogIndex, ResultSample>();
  /** The sources whose difference has been reported: other nodes, and `null` for the previous process. */
  readonly #reported = new Set<NodeId | null>();
  #secondEndMs = 0;
  #left = 0;

  constructor(onDifference: (message: string) => void) {
    this.#onDifference = onDifference;
  }

  /** Sets the samples against which replayed results are compared. */
  load(recorded: readonly ResultSample[]): void {
    this.#recorded = new Map(recorded.map((sample) => [sample.index, sample]));
  }

  /** The samples to store, oldest first. A recorded result is kept, so every restart reports a difference again. */
  toStore(): ResultSample[] {
    const kept = [...this.#recorded].filter(([index, { entry }]) => (this.#own.get(index)?.entry ?? entry) === entry);
    return [...new Map([...this.#own, ...kept]).values()].sort((a, b) => a.index - b.index).slice(-RESULT_SAMPLES_MAX);
  }

  /** The newest samples, for the report to the leader. */
  latest(): ResultSample[] {
    return [...this.#own.values()].slice(-SAMPLES_PER_SECOND);
  }

  add({ logId, timeMs }: ApplyContext, response: unknown): void {
    if (timeMs >= this.#secondEndMs) {
      this.#secondEndMs = timeMs - (timeMs % 1000) + 1000;
      this.#left = SAMPLES_PER_SECOND;
    }
    if (this.#left === 0) {
      return;
    }
    this.#left -= 1;
    const { term, index } = logId;
    this.#own.set(index, { index, entry: checksumOf([term, timeMs]), result: checksumOf(response) });
    if (this.#own.size > RESULT_SAMPLES_MAX) {
      const [oldest = 0] = this.#own.keys();
      this.#own.delete(oldest);
    }
    const recorded = this.#recorded.get(index);
    this.compare(null, recorded === undefined ? [] : [recorded]);
    this.onChange();
  }

  /** Compares this node's results with those of another node or, with `null`, of its previous process. */
  compare(source: NodeId | null, samples: readonly ResultSample[]): void {
    const differing = samples.find(({ index, entry, result }) => {
      const own = this.#own.get(index);
      return own?.entry === entry && own.result !== result;
    });
    if (differing === undefined || this.#reported.has(source)) {
      return;
    }
    this.#reported.add(source);
    const other = source === null ? 'before the restart' : `on node ${source}`;
    this.#onDifference(
      `the request at index ${differing.index} has a different result here than it had ${other}: apply is not ` +
        'deterministic, or was changed without a new version. See "Upgrading apply" in docs/guide/state-machines.md',
    );
  }
}

/** Returns 0 for a value that cannot be encoded. The request's caller receives the encoding error. */
function checksumOf(value: unknown): number {
  try {
    return crcOf([codec.encodeResponse(value)]);
  } catch {
    return 0;
  }
}
