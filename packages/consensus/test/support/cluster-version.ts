import type { StateMachine } from '../../src/base/ports/state-machine.ts';

/** Makes `machine` apply each entry by the rules of the cluster version that `versionOf` returns at that moment. */
export function applyAtVersion(machine: Pick<StateMachine<never, never>, 'apply'>, versionOf: () => number): void {
  const apply = machine.apply.bind(machine);
  machine.apply = (commands) =>
    apply(
      new Proxy(commands, {
        get(target, name) {
          const member: unknown = name === 'clusterVersion' ? versionOf() : Reflect.get(target, name);
          return typeof member === 'function' ? member.bind(target) : member;
        },
      }),
    );
}
