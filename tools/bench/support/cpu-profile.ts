/** Summarizes the profiles that `node --cpu-prof` writes, by the self time of each function. */
import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';

/** The fields of a `.cpuprofile` file that this module uses. */
export interface CpuProfile {
  readonly nodes: readonly {
    readonly id: number;
    readonly callFrame: { readonly functionName: string; readonly url: string; readonly lineNumber: number };
  }[];
  /** The node at the top of the stack, for each sample. */
  readonly samples: readonly number[];
  /** Microseconds since the previous sample, for each sample. */
  readonly timeDeltas: readonly number[];
}

export interface SelfTime {
  /** Function, file and line. */
  readonly name: string;
  /** Microseconds at the top of the stack. */
  readonly selfUs: number;
  /** The fraction of the non-idle time, 0 to 1. */
  readonly share: number;
}

const IDLE = '(idle)';

/** Returns the self time of each function, longest first, excluding idle time. */
function selfTimes({ nodes, samples, timeDeltas }: CpuProfile): readonly SelfTime[] {
  const names = new Map(nodes.map(({ id, callFrame }) => [id, nameOf(callFrame)]));
  const byName = new Map<string, number>();
  let busyUs = 0;
  for (const [sample, nodeId] of samples.entries()) {
    const name = names.get(nodeId) ?? '(unknown)';
    const deltaUs = timeDeltas[sample] ?? 0;
    if (name === IDLE) {
      continue;
    }
    busyUs += deltaUs;
    byName.set(name, (byName.get(name) ?? 0) + deltaUs);
  }
  return [...byName]
    .map(([name, selfUs]) => ({ name, selfUs, share: selfUs / busyUs }))
    .sort((left, right) => right.selfUs - left.selfUs);
}

function nameOf({ functionName, url, lineNumber }: CpuProfile['nodes'][number]['callFrame']): string {
  const name = functionName === '' ? '(anonymous)' : functionName;
  if (url === '') {
    return name;
  }
  const file = url.split('/').slice(-2).join('/');
  return `${name} ${file}:${lineNumber + 1}`;
}

/** The number of functions that are printed per profile. */
const FUNCTIONS_MAX = 20;

/** Prints the hottest functions of each profile in a folder. */
export function printProfiles(folder: string): void {
  for (const file of readdirSync(folder).filter((name) => name.endsWith('.cpuprofile'))) {
    const functions = selfTimes(JSON.parse(readFileSync(join(folder, file), 'utf8')));
    console.log(`\n${join(folder, file)}: self time, as a share of non-idle time`);
    for (const { name, share, selfUs } of functions.slice(0, FUNCTIONS_MAX)) {
      console.log(`${(share * 100).toFixed(1).padStart(6)} % ${(selfUs / 1000).toFixed(0).padStart(8)} ms  ${name}`);
    }
  }
}
