/** Formats a Raft message as one line of a trace. */
import type { LogId } from 'zlayer-consensus';
import type { Message } from 'zlayer-consensus/ports';

export function describeMessage(message: Message): string {
  const { type, term } = message;
  const start = `${type} term ${term}`;
  switch (message.type) {
    case 'append-request': {
      const { prevLogId, entries, commitIndex, epoch, round } = message;
      const kinds = entries.map(({ logId, kind }) => `${kind.charAt(0)}${at(logId)}`).join(' ');
      return `${start} after ${at(prevLogId)} [${kinds}] commit ${commitIndex} epoch ${epoch} round ${round}`;
    }
    case 'append-response': {
      const { success, matchIndex, prevIndex, conflictHint, lastIndex, epoch, round } = message;
      const outcome = success
        ? `match ${matchIndex}`
        : `rejected, hint ${conflictHint === null ? 'none' : at(conflictHint)}`;
      return `${start} ${outcome} prev ${prevIndex} last ${lastIndex} epoch ${epoch} round ${round}`;
    }
    case 'heartbeat-request':
      return `${start} commit ${message.commitIndex} acknowledged ${at(message.acknowledged)} epoch ${message.epoch} round ${message.round}`;
    case 'heartbeat-response':
      return `${start} verified ${message.verifiedIndex} epoch ${message.epoch} round ${message.round}${message.recoveryId === 0 ? '' : ' recovering'}`;
    case 'vote-request':
      return `${start} last ${at(message.lastLogId)}${message.transfer ? ' transfer' : ''}`;
    case 'pre-vote-request':
      return `${start} last ${at(message.lastLogId)}`;
    case 'vote-response':
    case 'pre-vote-response': {
      const loss = message.lostUpTo === null ? '' : `, lost up to ${at(message.lostUpTo)}`;
      return `${start} ${message.granted ? 'granted' : 'rejected'}${loss}`;
    }
    case 'snapshot-response':
      return `${start} match ${message.matchIndex} epoch ${message.epoch}`;
    case 'hibernate':
      return `${start} last ${at(message.last)}`;
    case 'timeout-now':
      return start;
  }
}

function at({ term, index }: LogId): string {
  return `${term}:${index}`;
}
