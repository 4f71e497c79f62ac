/** The contract of the `Network` port as runnable test cases. */
import { checkOptions, FUNCTION, required } from 'zlayer-consensus/toolkit';
import { type Checks, type ConformanceSuite, makeSuite } from '../conformance-suite.ts';
import { UNTESTED_NETWORK } from '../port-members.ts';
import type { NetworkFixture, NetworkSuiteOptions } from './fixture.ts';
import * as messages from './message-cases.ts';
import * as calls from './request-cases.ts';

const CHECKS: Checks<NetworkFixture> = {
  'delivers messages to a peer in the order they were sent': messages.deliversInOrder,
  'delivers every kind of message and reply unchanged': messages.deliversEveryKind,
  'routes a reply to the connection that sent the message': messages.routesReplies,
  'does not block on a message that gets no reply': messages.missingReplyBlocksNothing,
  'delivers appends larger than 2 MB': messages.deliversBigAppends,
  'reports an unreachable peer with its address': messages.reportsUnreachable,
  'reconnects when the peer comes back': messages.reconnects,
  'isolates other peers from a dead or hanging peer': messages.deadPeerDisturbsNoOther,
  'reports a mismatched cluster, node or instance once, and delivers nothing': messages.rejectsWrongPeer,
  'queues a bounded number of bytes for a hanging peer': messages.boundsItsQueue,
  'neither sends nor reports on a closed connection': messages.closedConnectionSendsNothing,
  'delivers requests and their responses': calls.deliversRequests,
  'matches responses that arrive out of order': calls.matchesOutOfOrderResponses,
  'preserves the code and details of a remote error': calls.failedRequestNamesTheError,
  'aborts a request on both sides': calls.abortedRequestEndsOnBothSides,
  'rejects with UNREACHABLE when no peer is listening': calls.undeliveredRequestIsUnreachable,
  'rejects with INDETERMINATE when the peer closes during a request': calls.requestCutOffIsIndeterminate,
  'lets messages overtake large pending requests': calls.messagesPassLargeRequests,
  'rejects pending requests on close': calls.closeRejectsPendingRequests,
  'returns the identity of the peer from a handshake': calls.handshakeReturnsIdentity,
  'fails a handshake when the peer cannot call back': calls.handshakeCallsBack,
  'fails a handshake with an absent peer, and aborts one with a hanging peer': calls.handshakeFailsClearly,
};

/**
 * Creates the conformance suite for a `Network`. Each case runs on its own fixture.
 *
 * ```ts
 * runSuite(networkSuite({ create: createMyNetworkFixture }), test);
 * ```
 */
export function networkSuite(options: NetworkSuiteOptions): ConformanceSuite {
  checkOptions('networkSuite', options, { create: required(FUNCTION) });
  return makeSuite([{ checks: CHECKS, skipReason: null }], options.create, UNTESTED_NETWORK);
}
