/** Injects failures and delays into the calls of a fake disk, network or state machine. */

interface HeldCall {
  readonly name: string;
  readonly open: () => void;
  readonly fail: (error: Error) => void;
}

export class Gate<Name extends string> {
  /** The names of all calls, in order. */
  readonly calls: Name[] = [];
  readonly #failures = new Map<Name, Error>();
  readonly #held: HeldCall[] = [];
  #holding: ReadonlySet<Name> = new Set();

  /** Makes the next call with this name fail. */
  failNext(name: Name, error: Error = new Error(`injected: ${name}`)): void {
    this.#failures.set(name, error);
  }

  /** Holds calls with these names until `release`. */
  hold(...names: readonly Name[]): void {
    this.#holding = new Set(names);
  }

  get heldCount(): number {
    return this.#held.length;
  }

  /** Releases the held call at `index`. */
  releaseOne(index: number = 0): void {
    this.#held.splice(index, 1)[0]?.open();
  }

  failOne(error: Error, index: number = 0): void {
    this.#held.splice(index, 1)[0]?.fail(error);
  }

  /** Releases all held calls and stops holding new ones. */
  release(): void {
    this.#holding = new Set();
    for (const { open } of this.#held.splice(0)) {
      open();
    }
  }

  count(name: Name): number {
    return this.calls.filter((call) => call === name).length;
  }

  /**
   * Returns `null` if the call may proceed immediately.
   * @throws the error that was passed to `failNext`
   */
  enter(name: Name): Promise<void> | null {
    this.calls.push(name);
    const failure = this.#failures.get(name);
    if (failure !== undefined) {
      this.#failures.delete(name);
      throw failure;
    }
    if (!this.#holding.has(name)) {
      return null;
    }
    return new Promise((open, fail) => this.#held.push({ name, open, fail }));
  }
}
