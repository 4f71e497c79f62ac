/** Requests as spans of OpenTelemetry, also those that another node hands on to the leader. */
import type { ConsensusNode } from '../node/consensus-node.ts';
import type { TraceCarrier, Tracing } from '../ports/telemetry.ts';

interface SpanOptions {
  readonly kind: number;
  readonly attributes: { readonly [name: string]: string | number };
}

interface Span {
  recordException(error: Error): void;
  setStatus(status: { readonly code: number; readonly message: string }): unknown;
  end(): void;
}

/** The part of `@opentelemetry/api` that is used; pass all of it. */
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

/** What is needed of a `ConsensusClient`. */
export interface TracedClient {
  tracing: Tracing | null;
  readonly clusterName: string;
}

/** As OpenTelemetry numbers them. */
const [INTERNAL, SERVER] = [0, 1];
const ERROR = 2;

/**
 * Makes a span of each request that the node or the client is given, and one of each that the node gets from elsewhere: a
 * part of the span there. Give it to all of them. Ends with the function that is returned.
 *
 * ```js
 * import * as openTelemetry from '@opentelemetry/api';
 *
 * traceRequests(node, openTelemetry);
 * ```
 */
export function traceRequests<Context>(
  target: ConsensusNode<unknown, unknown> | TracedClient,
  api: OpenTelemetryApi<Context>,
): () => void {
  const traced = 'raft' in target ? target.raft.runtime.forwarder : target;
  const tracing = tracingOf(api, attributesOf(target));
  traced.tracing = tracing;
  return () => {
    traced.tracing = traced.tracing === tracing ? null : traced.tracing;
  };
}

function attributesOf(target: ConsensusNode<unknown, unknown> | TracedClient): SpanOptions['attributes'] {
  if (!('raft' in target)) {
    return { 'zlayer.consensus.cluster': target.clusterName };
  }
  const { config, nodeId } = target.raft.runtime.context;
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
        // A cast: it is a span of the same API.
        return await api.context.with(api.trace.setSpan(parent, span as never), work);
      } catch (error) {
        span.recordException(error instanceof Error ? error : new Error(String(error)));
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
