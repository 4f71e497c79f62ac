/**
 * Receives messages for operators; compatible with pino, bunyan and most others. If it throws, it is not called again,
 * and a process warning is emitted.
 */
export interface Logger {
  /** Details for troubleshooting. */
  debug(fields: object, message: string): void;
  /** What an operator may want to know. */
  info(fields: object, message: string): void;
  /** Needs attention, but the node continues. */
  warn(fields: object, message: string): void;
  /** Needs intervention. */
  error(fields: object, message: string): void;
}

/** Receives measurements on the hot path, so it must be cheap. If it throws, it is not called again. */
export interface Observer {
  /** Something happened `count` times, e.g. `leader.changed`. */
  count(name: string, count: number): void;
  /** A duration in ms or a size in bytes, as its name says, e.g. `persist.ms`. */
  record(name: string, value: number): void;
}

/** Traces a request across nodes. Nodes do so only when given a tracer. */

/** Headers such as `traceparent`, with which another node continues a span. */
export type TraceCarrier = Readonly<Record<string, string>>;

export interface Tracing {
  /** Runs the work in a child of the active span, or of the one that `carrier` names. */
  trace<T>(name: string, carrier: TraceCarrier | null, work: () => Promise<T>): Promise<T>;
  /** The carrier of the active span. */
  carrier(): TraceCarrier;
}
