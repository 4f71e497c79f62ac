/** A placeholder for real work. It exits with its parent, even if the parent is killed. */
process.on('disconnect', () => process.exit());
