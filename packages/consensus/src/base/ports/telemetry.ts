/** The interfaces through which a node reports logs, measurements and traces. */

/**
 * Receives log messages for operators. The loggers pino, bunyan, winston and `console` can be passed as they are: each
 * is recognized and called in its own way. If a method throws, the logger is disabled and a process warning is emitted.
 */
export interface Logger {
  /** Logs details for troubleshooting. */
  debug(fields: object, message: string): void;
  /** Logs a normal but notable event. */
  info(fields: object, message: string): void;
  /** Logs a problem that needs attention while the node continues. */
  warn(fields: object, message: string): void;
  /** Logs a problem that needs intervention. */
  error(fields: object, message: string): void;
}

/**
 * A logger that has `log` instead of `info`, such as NestJS's. Each method receives one string: the message, followed by
 * the fields as JSON.
 */
export interface TextLogger {
  /** Logs a normal but notable event. */
  log(text: string): void;
  // `warn` and `error` have no signature, because TypeScript could then not infer the parameters of an inline `Logger`.
  /** Like `log`, for a problem that needs attention while the node continues. */
  readonly warn: CallableFunction;
  /** Like `log`, for a problem that needs intervention. */
  readonly error: CallableFunction;
}

/**
 * Receives measurements on the hot path, so its methods must be cheap. If one throws, the observer is disabled.
 * A node derives its metrics (docs/reference/metrics.md) from these measurements:
 * - counts: `leader.changed`, `sent.PEER.bytes`, `received.PEER.bytes`, `request.failed.CODE`, `read.failed.CODE`,
 *   `event.TYPE`, `claim.rejected`, `append.contradicted`, `http.rejected.REASON`, `http.stream.CHANGE`,
 *   `replica.woken`, `scrub.passed`, `scrub.failed`;
 * - durations in ms: `propose.ms`, `persist.ms`, `apply.ms`, `event-loop.late.ms`, `round-trip.PEER.ms`.
 */
export interface Observer {
  /** Adds `count` to a counter, such as `leader.changed`. */
  count(name: string, count: number): void;
  /** Records a duration in milliseconds or a size in bytes. The name gives the unit, as in `persist.ms`. */
  record(name: string, value: number): void;
}

/** Trace context headers, such as `traceparent`, with which another node continues a span. */
export type TraceCarrier = Readonly<Record<string, string>>;

/** Traces requests across nodes. A node creates spans only if it is given an implementation. */
export interface Tracing {
  /** Runs `work` in a child of the span that `carrier` identifies, or of the active span if `carrier` is `null`. */
  trace<T>(name: string, carrier: TraceCarrier | null, work: () => Promise<T>): Promise<T>;
  /** Returns the trace context of the active span. */
  carrier(): TraceCarrier;
}
