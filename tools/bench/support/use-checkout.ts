/**
 * Loaded with `--import`: makes a process import our packages from the checkout in `BENCH_CHECKOUT`. Two commits can then
 * be measured with the same load generator.
 */
import { registerHooks } from 'node:module';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';

const { BENCH_CHECKOUT: checkout = '.' } = process.env;
const parentURL = pathToFileURL(join(checkout, 'package.json')).href;

registerHooks({
  resolve: (specifier, context, next) =>
    next(specifier, specifier.startsWith('zlayer-') ? { ...context, parentURL } : context),
});
