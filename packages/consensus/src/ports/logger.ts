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
