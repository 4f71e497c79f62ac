// The ledger's application, beside which a user saves deposits.ts.
// biome-ignore lint/performance/noBarrelFile: a placeholder for the user's file
export { app } from '../ledger/app.ts';
