/** Blocks an operation until the test releases it. */

export class Gate {
  readonly opened: Promise<void>;
  readonly #resolve: () => void;

  constructor() {
    const { promise, resolve } = Promise.withResolvers<void>();
    this.opened = promise;
    this.#resolve = resolve;
  }

  open(): void {
    this.#resolve();
  }
}
