// `npm run create` replaces this file with that of the starter.
// biome-ignore lint/performance/noBarrelFile: a placeholder for the copy
export { readSettings } from '../starter/environment.ts';
