/** Receives measurements on the hot path, so it must be cheap. If it throws, it is not called again. */
export interface Observer {
  /** Something happened `count` times, e.g. `leader.changed`. */
  count(name: string, count: number): void;
  /** A duration in ms or a size in bytes, as its name says, e.g. `persist.ms`. */
  record(name: string, value: number): void;
}
