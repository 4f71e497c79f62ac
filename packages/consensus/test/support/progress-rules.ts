/** Checks the invariants that are documented on the fields of `Progress`. */
import type { Progress } from '../../src/core/leader/progress.ts';
import type { CoreState } from '../../src/core/state.ts';

/** Returns a description of each violated invariant. */
export function brokenProgressRules({ role, log, commitIndex }: Readonly<CoreState>): readonly string[] {
  if (role.name !== 'leader') {
    return [];
  }
  const { progress, rounds } = role.leader;
  const rules = (peer: Progress): Readonly<Record<string, boolean>> => ({
    matchIndex: peer.matchIndex <= log.lastIndex,
    nextIndex: peer.nextIndex > peer.matchIndex && peer.nextIndex <= log.lastIndex + 1,
    inflights:
      peer.inflights.count === 0 ||
      (peer.state === 'replicate' && (peer.inflights.oldest?.lastIndex ?? 0) > peer.matchIndex),
    isPaused: !peer.isPaused || peer.state === 'probe',
    unsizedFrom: peer.unsizedFrom === null || (peer.state !== 'snapshot' && peer.unsizedFrom > peer.matchIndex),
    ackedRound: peer.ackedRound <= rounds.current,
    matchRound: peer.matchRound <= rounds.current,
    acceptedRound: peer.acceptedRound <= rounds.current,
    probeRound: peer.probeRound <= rounds.current,
    sentCommitIndex: peer.sentCommitIndex <= commitIndex,
  });
  return [...progress.values()].flatMap((peer) =>
    Object.entries(rules(peer)).flatMap(([field, holds]) =>
      holds ? [] : `${field} of node ${peer.peer} in ${peer.state}: ${JSON.stringify(peer)}`,
    ),
  );
}
