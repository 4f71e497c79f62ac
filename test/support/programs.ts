/**
 * Returns the option `skip` of a test that needs another program: `false` if the program is installed, and otherwise
 * the reason. `needs` names the package, as in 'the Debian package chromium'.
 * @throws Error if the program is missing and `CI` is `true`, so that CI cannot pass by skipping the test
 */
export function skipUnless(isInstalled: boolean, needs: string): string | false {
  if (!isInstalled && process.env['CI'] === 'true') {
    throw new Error(`this test needs ${needs}, and is not skipped because CI=true`);
  }
  return !isInstalled && `needs ${needs}`;
}
