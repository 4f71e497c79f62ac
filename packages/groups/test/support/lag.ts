/** Faults of the replicas on one host, which leave the host and its copy of the catalogue working. */

import { UnreachableError } from 'zlayer-consensus';
import type { Host } from '../../src/index.ts';
import type { Replica } from '../../src/replicas/replica.ts';

/** The replicas get no entries, as during a long copy, but still vote and answer heartbeats. Returns a function that ends this. */
export function withholdEntries(host: Pick<Host, 'parts'>): () => void {
  return withhold(host, ['append-request', 'snapshot']);
}

/** Drops the messages and refuses the calls with these names, until the returned function is called. */
export function withhold({ parts }: Pick<Host, 'parts'>, names: readonly string[]): () => void {
  const { slots } = parts.replicas;
  const withheld = new Set(names);
  const intercept = ({ handle: { inbound } }: Replica): void => {
    const [receive, request] = [inbound.receive.bind(inbound), inbound.request.bind(inbound)];
    inbound.receive = (from, message, reply) =>
      withheld.has(message.type) ? undefined : receive(from, message, reply);
    inbound.request = (from, call, options) =>
      withheld.has(call.method) ? Promise.reject(new UnreachableError(null, 'withheld')) : request(from, call, options);
  };
  const awaken = slots.awaken.bind(slots);
  slots.awake.forEach(intercept);
  slots.awaken = (replica) => {
    intercept(replica);
    awaken(replica);
  };
  return () => withheld.clear();
}
