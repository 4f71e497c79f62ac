/** Records the contents of `PRODUCT.data.tar.gz`. */
import { join } from 'node:path';
import { type Product, productNamed, type Settings, singleNode } from './products.ts';
import { recordTables } from './record-tables.ts';
import { copyData } from './releases.ts';

/** Returns the names that it has created in `root`. */
export async function recordData(name: string, root: string, address: string): Promise<string[]> {
  const settings = singleNode(join(root, 'running'), address);
  const killed = join(root, 'killed');
  await (name === 'tables' ? recordTables(settings, killed) : recordItems(productNamed(name), settings, killed));
  copyData(settings.directory, join(root, 'stopped'));
  return ['killed', 'stopped', 'backup'];
}

async function recordItems(product: Product, settings: Settings, killed: string): Promise<void> {
  const first = await product.start(settings);
  await first.add('a');
  await first.stop();
  const second = await product.start(settings);
  await second.add('b');
  await second.add('c');
  copyData(settings.directory, killed);
  await second.backUp();
  await second.stop();
}
