/** What a node may do by itself: the user's switches, and reasons for which it must not lead. */

import type { ConsensusConfig } from '../config.ts';
import type { Input } from '../core/input.ts';
import type { HealthCode } from '../telemetry/health-reason.ts';

export type SwitchName = 'tick' | 'heartbeat' | 'elect';

export class Switches {
  readonly #post: (input: Input) => void;
  readonly #wanted: Record<SwitchName, boolean>;
  readonly #objections = new Set<HealthCode>();

  /** The core starts with the same configuration. */
  constructor(post: (input: Input) => void, { enableTick, enableHeartbeat, enableElect }: ConsensusConfig) {
    this.#post = post;
    this.#wanted = { tick: enableTick, heartbeat: enableHeartbeat, elect: enableElect };
  }

  get mayLead(): boolean {
    return this.#wanted.elect && this.#objections.size === 0;
  }

  set(name: SwitchName, isOn: boolean): void {
    this.#wanted[name] = isOn;
    this.#apply();
  }

  /** The node gives up its leadership, and does not campaign until `allowLeading`. It still votes. */
  forbidLeading(reason: HealthCode): void {
    if (this.#objections.has(reason)) {
      return;
    }
    this.#objections.add(reason);
    this.#apply();
    this.#post({ type: 'step-down' });
  }

  allowLeading(reason: HealthCode): void {
    if (this.#objections.delete(reason)) {
      this.#apply();
    }
  }

  #apply(): void {
    this.#post({ type: 'switch', ...this.#wanted, elect: this.mayLead });
  }
}
