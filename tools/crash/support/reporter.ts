/** Progress reports of a process that will be killed. They are written synchronously, so the kill loses none. */
import { writeSync } from 'node:fs';
import { type KillPoint, spin } from './kill-point.ts';

const STDOUT = 1;

export class Reporter {
  readonly #killPoint: KillPoint;
  #occurrences = 0;

  constructor(killPoint: KillPoint) {
    this.#killPoint = killPoint;
  }

  /** Kill points refer to `name`. `number` identifies the operation. */
  report(name: string, number: number): void {
    writeSync(STDOUT, `${name}#${number}\n`);
    if (this.#killPoint.by !== 'self' || this.#killPoint.name !== name) {
      return;
    }
    this.#occurrences += 1;
    if (this.#occurrences < this.#killPoint.occurrence) {
      return;
    }
    spin(this.#killPoint.delayUs);
    process.kill(process.pid, 'SIGKILL');
  }
}
