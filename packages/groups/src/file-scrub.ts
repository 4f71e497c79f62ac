/**
 * Verifies the files that a kind keeps outside the shared log, such as a SQLite database. They have no checksums of their
 * own, so a replica's files are compared with those of the other replicas, and the majority is right.
 */

import { ConsensusError, CorruptionError } from 'zlayer-consensus';
import { schema as is, type ReplicaId } from 'zlayer-consensus/internal/host';
import { askHost } from './ask-host.ts';
import type { GroupRecord, ReplicaRecord } from './catalogue-state.ts';
import type { FilesDigest, KindFiles, Kinds } from './kinds.ts';
import { type LocalReplicaDeps, type ReplicaContext, replicaContext } from './local-replica.ts';
import { labelOf } from './names.ts';

export interface FileScrubDeps extends LocalReplicaDeps {
  readonly kinds: Kinds;
}

/** The remote method that returns the `FilesDigest` of a replica, or `null`. */
export const REPLICA_DIGEST = 'replica-digest';

const replicaId = is.object<ReplicaId>({ group: is.counter, generation: is.counter });
const filesDigest = is.nullable(is.object<FilesDigest>({ version: is.string, hash: is.string }));

/** Another host may take this many times as long as this one to read its files. */
const SLOWER_PEER_FACTOR = 10;

interface StoredFiles {
  readonly record: GroupRecord;
  readonly files: KindFiles;
  readonly context: ReplicaContext;
}

export class FileScrub {
  readonly #deps: FileScrubDeps;

  constructor(deps: FileScrubDeps) {
    this.#deps = deps;
  }

  /**
   * Returns why the files of a replica are corrupt, once it has made sure that they are no longer used. Returns `null` if
   * they are intact, or cannot be compared now.
   * @throws CorruptionError if they differ from those of another replica, and no majority decides
   */
  async check(id: ReplicaId): Promise<string | null> {
    const stored = this.#find(id);
    const problem = stored && (await this.#problemOf(stored));
    if (stored !== null && problem !== null) {
      await this.#deps.replicas.whileStopped(id.group, () => stored.files.markCorrupt(stored.context));
    }
    return problem;
  }

  /** Handles `REPLICA_DIGEST` from a host that the caller has authenticated. */
  async handle(body: Uint8Array, signal: AbortSignal): Promise<Uint8Array> {
    const stored = this.#find(is.decodeBody(replicaId, body));
    const digest = stored && (await stored.files.digest(stored.context, signal).catch(asCorruption));
    // This host's own scrub reports its corruption.
    return is.encodeBody(filesDigest, ConsensusError.is(digest) ? null : digest);
  }

  /** Returns `null` unless the replica hibernates on this host, and its kind has files. */
  #find(id: ReplicaId): StoredFiles | null {
    const { catalogue, replicas, kinds } = this.#deps;
    const record = catalogue.state.groups.get(id.group);
    if (record === undefined || catalogue.ownReplica(record)?.generation !== id.generation) {
      return null;
    }
    const files = Object.hasOwn(kinds, record.kind) ? kinds[record.kind]?.files : undefined;
    return files === undefined || replicas.isActive(id.group)
      ? null
      : { record, files, context: replicaContext(this.#deps, record, id) };
  }

  async #problemOf({ record, files, context }: StoredFiles): Promise<string | null> {
    const { node, replicas } = this.#deps;
    const { clock, config } = node.raft.runtime.env;
    const startedMs = clock.nowMs();
    const own = await files.digest(context, replicas.closing).catch(asCorruption);
    if (own === null || ConsensusError.is(own)) {
      return own?.message ?? null;
    }
    const timeoutMs = config.storageTimeoutMs + Math.ceil(SLOWER_PEER_FACTOR * (clock.nowMs() - startedMs));
    const differing: { readonly host: number; readonly hash: string }[] = [];
    for (const peer of record.replicas.filter(({ host }) => host !== node.nodeId)) {
      const other = await this.#ask(record.id, peer, timeoutMs);
      if (other?.version === own.version) {
        if (other.hash === own.hash) {
          return null;
        }
        differing.push({ host: peer.host, hash: other.hash });
      }
    }
    if (differing.length === 0) {
      return null;
    }
    const problem = `its files differ from those on host ${differing.map(({ host }) => host).join(' and ')}`;
    const isMajority = (hash: string): boolean =>
      2 * differing.filter((each) => each.hash === hash).length > record.replicas.length;
    if (!differing.some(({ hash }) => isMajority(hash))) {
      throw new CorruptionError(`${labelOf(record)}: ${problem}, and no majority shows which are intact`);
    }
    return problem;
  }

  /** Returns `null` if the host cannot respond now. */
  async #ask(group: number, { host, generation }: ReplicaRecord, timeoutMs: number): Promise<FilesDigest | null> {
    const body = is.encodeBody(replicaId, { group, generation });
    const { node, replicas } = this.#deps;
    const response = await askHost(node.raft.runtime, replicas, host, { method: REPLICA_DIGEST, body, timeoutMs });
    return response && is.decodeBody(filesDigest, response);
  }
}

function asCorruption(error: unknown): ConsensusError {
  if (ConsensusError.is(error) && error.code === 'CORRUPTION') {
    return error;
  }
  throw error;
}
