/** Traces a request across nodes. Nodes do so only when given a tracer. */

/** Headers such as `traceparent`, with which another node continues a span. */
export type TraceCarrier = Readonly<Record<string, string>>;

export interface Tracing {
  /** Runs the work in a child of the active span, or of the one that `carrier` names. */
  trace<T>(name: string, carrier: TraceCarrier | null, work: () => Promise<T>): Promise<T>;
  /** The carrier of the active span. */
  carrier(): TraceCarrier;
}
