/** Combines the user's switches for ticks, heartbeats and elections with the health problems that forbid leading. */

import type { ConsensusConfig } from '../base/config.ts';
import type { HealthCode } from '../base/telemetry/health-reason.ts';
import type { Input } from '../core/input.ts';

/** With `tick` off, timers cause no elections, heartbeats or step-downs at all. */
export type SwitchName = 'tick' | 'heartbeat' | 'elect';

export class Switches {
  readonly #post: (input: Input) => void;
  readonly #wanted: Record<SwitchName, boolean>;
  readonly #blockers = new Set<HealthCode>();

  /** The constructor posts no input, because the core starts with the same configuration. */
  constructor(post: (input: Input) => void, { enableTick, enableHeartbeat, enableElect }: ConsensusConfig) {
    this.#post = post;
    this.#wanted = { tick: enableTick, heartbeat: enableHeartbeat, elect: enableElect };
  }

  get mayLead(): boolean {
    return this.#wanted.elect && this.#blockers.size === 0;
  }

  set(name: SwitchName, isOn: boolean): void {
    this.#wanted[name] = isOn;
    this.#apply();
  }

  /** Makes the node step down and not start elections until `allowLeading` is called. It still votes. */
  forbidLeading(reason: HealthCode): void {
    if (this.#blockers.has(reason)) {
      return;
    }
    this.#blockers.add(reason);
    this.#apply();
    this.#post({ type: 'step-down' });
  }

  allowLeading(reason: HealthCode): void {
    const wasForbidden = this.#blockers.delete(reason);
    if (wasForbidden) {
      this.#apply();
    }
  }

  #apply(): void {
    this.#post({ type: 'switch', ...this.#wanted, elect: this.mayLead });
  }
}
