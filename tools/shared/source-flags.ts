/**
 * Node.js flags that resolve the packages of this repository to their TypeScript sources, so that no build is needed.
 * They also silence the warning about type stripping that Node.js 22 prints in every process.
 */
export const SOURCE_FLAGS: readonly string[] = ['--conditions=zlayer-source', '--disable-warning=ExperimentalWarning'];
