/** Appends consecutively numbered rows and reports each one, until it is killed. */
import { setImmediate } from 'node:timers/promises';
import { ReplicaFile } from '../../src/file/replica-file.ts';
import { change, readTexts } from './replica.ts';

const file = ReplicaFile.open(process.argv[2] ?? '');
process.on('disconnect', () => process.exit());

for (let count = readTexts(file).length + 1; ; count += 1) {
  const { written } = change(file, `INSERT INTO item (text) VALUES (${count})`);
  file.undo();
  file.append(written);
  if (count % 20 === 0) {
    file.checkpoint();
  }
  process.send?.(count);
  await setImmediate();
}
