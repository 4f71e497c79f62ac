// The deployed release, from which app.test.ts upgrades. `npm run create` replaces this file with a copy of app.ts.
export { app } from './app.ts';
