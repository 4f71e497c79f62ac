/**
 * Persistent state (figure 2) is durable before a message relies on it: a vote before it is granted, entries before
 * they are acknowledged (§5.1, §5.2, §5.3), and a promise not to vote before a lease depends on it.
 */
import type { NodeId } from '../../../packages/consensus/src/core/ids.ts';
import type { Message } from '../../../packages/consensus/src/core/message.ts';
import type { NodeView } from '../observation/node-view.ts';
import { check, type Oracle } from './oracle.ts';

const PROPERTY = 'durable promises';

export class DurablePromises implements Oracle {
  sent({ id, disk }: NodeView, to: NodeId, message: Message): void {
    const { term, votedFor, promiseMs } = disk.hardState;
    if (message.type === 'append-response' || message.type === 'heartbeat-response') {
      const isKept = promiseMs >= message.promiseMs;
      check(
        isKept,
        PROPERTY,
        () => `${id} promises not to vote for ${message.promiseMs} ms; on its disk: ${promiseMs} ms`,
      );
    }
    switch (message.type) {
      case 'vote-response': {
        const isDurable = term > message.term || (term === message.term && votedFor === to);
        if (!message.granted) {
          return;
        }
        check(
          isDurable,
          PROPERTY,
          () => `${id} votes for ${to} in term ${message.term}; on its disk: ${disk.describe()}`,
        );
        return;
      }
      case 'vote-request': {
        const isDurable = term > message.term || (term === message.term && votedFor === id);
        check(isDurable, PROPERTY, () => `${id} campaigns in term ${message.term}; on its disk: ${disk.describe()}`);
        return;
      }
      case 'append-response':
      case 'snapshot-response': {
        const { matchIndex } = message;
        // In a later term the entries may have been replaced, and the acknowledgement no longer counts.
        const isDurable = term > message.term || (term === message.term && matchIndex <= disk.lastLogId.index);
        if (matchIndex === 0) {
          return;
        }
        check(
          isDurable,
          PROPERTY,
          () => `${id} acknowledges ${matchIndex} of term ${message.term}; on its disk: ${disk.describe()}`,
        );
        return;
      }
      default:
        return;
    }
  }
}
