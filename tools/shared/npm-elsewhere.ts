/** The environment for running npm in another project, from a process that npm itself may have started. */

/** The npm settings that are kept, because they determine how the registry is reached. */
const KEPT = /^npm_config_(registry|userconfig|globalconfig|cafile|cache|.*proxy)$/i;

/** Omits the variables that npm sets for this repository's scripts, such as its prefix and its `.npmrc`. */
export const NPM_ELSEWHERE: NodeJS.ProcessEnv = Object.fromEntries(
  Object.entries(process.env).filter(([name]) => !/^npm_/i.test(name) || KEPT.test(name)),
);
