// `npm run dev`: runs server.ts as a cluster of one node, which `node --watch` restarts on each save.
import { ConsensusError } from 'zlayer-consensus';

const RESET = 'delete data/dev, which loses all data';

try {
  const { node } = await import('./server.ts');
  const version = node.requestVersion();
  if (version > 1) {
    console.log(`the migrations up to ${version} have run, so editing them has no effect: add another, or ${RESET}`);
  }
} catch (error) {
  // The library's messages include their remedy. Other errors need their stack.
  if (!ConsensusError.is(error)) throw error;
  // Deleting the data is no remedy for a failed request or a failed disk. Those errors have a cause.
  const isIncompatible = error.code === 'STORAGE' && error.cause === undefined;
  console.error(isIncompatible ? `${error.message}. In development, you can ${RESET}` : error.message);
  process.exit(1);
}
