/** Records the contents of `PRODUCT.data.tar.gz`. */
import { join } from 'node:path';
import { type Product, singleNode } from './products.ts';
import { copyData } from './releases.ts';

/** Returns the names that it has created in `root`. */
export async function recordData(product: Product, root: string, address: string): Promise<string[]> {
  const settings = singleNode(join(root, 'running'), address);
  const first = await product.start(settings);
  await first.add('a');
  await first.stop();
  const second = await product.start(settings);
  await second.add('b');
  await second.add('c');
  copyData(settings.directory, join(root, 'killed'));
  await second.backUp();
  await second.stop();
  copyData(settings.directory, join(root, 'stopped'));
  return ['killed', 'stopped', 'backup'];
}
