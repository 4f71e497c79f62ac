/**
 * Node.js flags that resolve the packages of this repository to their TypeScript sources, so that no build is needed.
 * They also silence the warning about type stripping that Node.js 22 prints in every process, and enlarge the young
 * generation, which saves about a fifth of the CPU time of a simulation.
 */
export const SOURCE_FLAGS: readonly string[] = [
  '--conditions=zlayer-source',
  '--disable-warning=ExperimentalWarning',
  '--min-semi-space-size=32',
];
