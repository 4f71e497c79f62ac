/** Traces requests as OpenTelemetry spans, including those that are forwarded to the leader. */

import type { TraceCarrier, Tracing } from '../base/ports/telemetry.ts';
import { isError } from '../base/realm.ts';
import { type ClusterNode, localNode } from '../node/cluster-node.ts';
import type { ConsensusNode } from '../node/consensus-node.ts';
import { handleOf } from '../node/handles/node-handle.ts';

interface SpanOptions {
  readonly kind: number;
  readonly attributes: { readonly [name: string]: string | number };
}

interface Span {
  recordException(error: Error): void;
  setStatus(status: { readonly code: number; readonly message: string }): unknown;
  end(): void;
}

/** The parts of `@opentelemetry/api` that `traceRequests` uses. Pass the whole module. */
export interface OpenTelemetryApi<Context> {
  readonly trace: {
    getTracer(name: string): { startSpan(name: string, options: SpanOptions, context: Context): Span };
    setSpan(context: Context, span: never): Context;
  };
  readonly context: {
    active(): Context;
    with<T>(context: Context, work: () => T): T;
  };
  readonly propagation: {
    inject(context: Context, carrier: Record<string, string>): void;
    extract(context: Context, carrier: TraceCarrier): Context;
  };
}

/** The parts of a `ConsensusClient` that `traceRequests` uses. */
export interface TracedClient {
  tracing: Tracing | null;
  readonly clusterName: string;
}

/** The values of OpenTelemetry's `SpanKind` and `SpanStatusCode`. */
const [INTERNAL, SERVER] = [0, 1];
const ERROR = 2;

/**
 * Creates a span for each request made on the node or client, and a child span for each request that is forwarded to
 * the node. Call it on all nodes and clients. Returns a function that stops the tracing.
 *
 * ```js
 * import * as openTelemetry from '@opentelemetry/api';
 *
 * traceRequests(node, openTelemetry);
 * ```
 *
 * @throws TypeError if the node is already traced
 */
export function traceRequests<Context>(traced: ClusterNode | TracedClient, api: OpenTelemetryApi<Context>): () => void {
  const target = 'nodeId' in traced ? localNode('traceRequests', traced) : traced;
  const tracing = tracingOf(api, attributesOf(target));
  if ('raft' in target) {
    return handleOf(target).extend({ tracing });
  }
  target.tracing = tracing;
  return () => {
    if (target.tracing === tracing) {
      target.tracing = null;
    }
  };
}

function attributesOf(target: ConsensusNode<unknown, unknown> | TracedClient): SpanOptions['attributes'] {
  if (!('raft' in target)) {
    return { 'zlayer.consensus.cluster': target.clusterName };
  }
  const { config, nodeId } = handleOf(target).env;
  return { 'zlayer.consensus.cluster': config.clusterName, 'zlayer.consensus.node': nodeId };
}

function tracingOf<Context>(api: OpenTelemetryApi<Context>, attributes: SpanOptions['attributes']): Tracing {
  const tracer = api.trace.getTracer('zlayer-consensus');
  return {
    async trace(name, carrier, work) {
      const active = api.context.active();
      const parent = carrier === null ? active : api.propagation.extract(active, carrier);
      const kind = carrier === null ? INTERNAL : SERVER;
      const span = tracer.startSpan(`zlayer.consensus.${name}`, { kind, attributes }, parent);
      try {
        // Safe: the span was created by the same API.
        return await api.context.with(api.trace.setSpan(parent, span as never), work);
      } catch (error) {
        span.recordException(isError(error) ? error : new Error(String(error)));
        span.setStatus({ code: ERROR, message: String(error) });
        throw error;
      } finally {
        span.end();
      }
    },
    carrier() {
      const carrier: Record<string, string> = {};
      api.propagation.inject(api.context.active(), carrier);
      return carrier;
    },
  };
}
