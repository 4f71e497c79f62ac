// The deployed release, from which app.test.ts upgrades. `npm run create` replaces this file with a copy of app.ts.
// biome-ignore lint/performance/noBarrelFile: a placeholder for the copy
export { app } from './app.ts';
