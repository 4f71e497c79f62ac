/** Counts the calls of an application's commands, and the time in them. The numbers never reach the replicated state. */

/**
 * How a call ended on this node: the command returned a value, returned a rejection, threw (`failed`), or did not run
 * because its idempotency key was known (`repeated`).
 */
export type CommandOutcome = 'ok' | 'rejected' | 'failed' | 'repeated';

/**
 * The calls of one command that a node has applied since it started, not counting the replay of its log. On a host of
 * groups, it is the sum over the host's replicas of one kind.
 */
export interface CommandUsage {
  readonly name: string;
  /** The kind of group that defines the command; `null` except on a host of groups. */
  readonly kind: string | null;
  readonly calls: Readonly<Record<CommandOutcome, number>>;
  /** The time spent running the command, in ms. */
  readonly totalMs: number;
  /** The longest run, in ms. */
  readonly maxMs: number;
}

/** The numbers of one command. */
export class CommandTally {
  readonly calls: Record<CommandOutcome, number> = { ok: 0, rejected: 0, failed: 0, repeated: 0 };
  totalMs = 0;
  maxMs = 0;

  add(outcome: CommandOutcome, durationMs: number): void {
    this.calls[outcome] += 1;
    this.totalMs += durationMs;
    this.maxMs = Math.max(this.maxMs, durationMs);
  }
}

/** The tallies of a node, or of all replicas on a host. */
export class CommandTallies {
  readonly #byKind = new Map<string | null, Map<string, CommandTally>>();

  /**
   * Returns the tallies for the commands of a definition, by name. Nothing else creates a tally, so neither a caller nor
   * a log entry can add a series.
   */
  define(kind: string | null, names: Iterable<string>): ReadonlyMap<string, CommandTally> {
    const tallies = this.#byKind.get(kind) ?? new Map<string, CommandTally>();
    this.#byKind.set(kind, tallies);
    for (const name of names) {
      tallies.set(name, tallies.get(name) ?? new CommandTally());
    }
    return tallies;
  }

  /** Returns a copy of the current numbers. */
  read(): CommandUsage[] {
    return [...this.#byKind].flatMap(([kind, tallies]) =>
      Array.from(tallies, ([name, { calls, totalMs, maxMs }]) => ({ name, kind, calls: { ...calls }, totalMs, maxMs })),
    );
  }
}
