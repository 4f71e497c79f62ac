/** Imitates nodes and logs of earlier releases, and shows at which cluster version a command is applied. */
import type { TestContext } from 'node:test';
import { type InboundHandler, type Network, PROTOCOL_MIN } from '../../src/base/ports/network.ts';
import type { Commands } from '../../src/base/ports/state-machine.ts';
import { decodeRequest, encodeRequest } from '../../src/codec/rpc/methods.ts';
import type { NodeId } from '../../src/core/ids.ts';
import { DueUpgrade } from '../../src/engine/due-upgrade.ts';
import { override } from './override.ts';

/** Wraps the network of a node, to which the nodes in `old` then seem to support only `PROTOCOL_MIN`. */
export function withOldPeers<Of extends Network>(network: Of, old: ReadonlySet<NodeId>): Of {
  const wrap = (inbound: InboundHandler): InboundHandler =>
    override(inbound, {
      request(from, request, options) {
        if (old.has(from) && request.method === 'report') {
          const report = { ...decodeRequest('report', request.body), protocolVersion: PROTOCOL_MIN };
          return inbound.request(from, { ...request, ...encodeRequest('report', report, request.timeoutMs) }, options);
        }
        return inbound.request(from, request, options);
      },
    });
  const methods: Pick<Network, 'open' | 'handshake'> = {
    open: (inbound, options) => network.open(wrap(inbound), options),
    async handshake(address, options) {
      const response = await network.handshake(address, options);
      return old.has(response.nodeId) ? { ...response, protocolMax: PROTOCOL_MIN } : response;
    },
  };
  // Safe: the methods have the signatures of the port.
  return override(network, methods as Partial<Of>);
}

/** Keeps leaders from appending the upgrade that is due, as in a log of an earlier release. Returns the undo. */
export function omitDueUpgrades(t: TestContext): () => void {
  const { mock } = t.mock.method(DueUpgrade.prototype, 'take', () => null);
  return () => mock.restore();
}

/** Returns commands that call `onCommand` with each request, and the cluster version by whose rules it is applied. */
export function watchVersions<Request, Response>(
  commands: Commands<Request, Response>,
  onCommand: (request: Request, clusterVersion: number) => void,
): Commands<Request, Response> {
  return override(commands, {
    next() {
      const command = commands.next();
      if (command !== null) {
        onCommand(command.request, commands.clusterVersion);
      }
      return command;
    },
  });
}
