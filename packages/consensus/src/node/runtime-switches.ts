/** Switches of a running node: openraft's `RuntimeConfigHandle`. For tests and for maintenance. */
import { describeValue } from '../base/errors.ts';
import type { Runtime } from '../engine/runtime.ts';
import type { SwitchName } from '../engine/switches.ts';

/** At the start they are as `enableTick`, `enableHeartbeat` and `enableElect` of the configuration say, which is on. */
export class RuntimeSwitches {
  readonly #runtime: Runtime;

  /** @internal */
  constructor(runtime: Runtime) {
    this.#runtime = runtime;
  }

  /** Off: nothing happens because of time: no election, no heartbeat, no step-down; replication goes on. */
  tick(isOn: boolean): void {
    this.#set('tick', isOn);
  }

  /** Off: a leader sends heartbeats only when a read or `trigger().heartbeat()` asks for one. */
  heartbeat(isOn: boolean): void {
    this.#set('heartbeat', isOn);
  }

  /** Off: the node does not campaign by itself. It still votes. */
  elect(isOn: boolean): void {
    this.#set('elect', isOn);
  }

  #set(name: SwitchName, isOn: boolean): void {
    if (typeof isOn !== 'boolean') {
      throw new TypeError(`a switch is true or false, not ${describeValue(isOn)}`);
    }
    this.#runtime.assertRunning();
    this.#runtime.context.switches.set(name, isOn);
  }
}
