/** Refuses the file systems on which nothing keeps a second process out. */
import { statfs } from 'node:fs/promises';
import { StorageError } from '../base/errors.ts';

/** As statfs names them. */
const NETWORK_FILE_SYSTEMS = new Map<number, string>([
  [0x6969, 'NFS'],
  [0x517b, 'SMB'],
  [0xfe534d42, 'SMB'],
  [0xff534d42, 'CIFS'],
  [0x0102_1997, '9P'],
  [0x5346414f, 'AFS'],
  [0x00c3_6400, 'Ceph'],
  [0x0bd0_0bd0, 'Lustre'],
  [0x0116_1970, 'GFS2'],
]);

/** @throws StorageError when the directory is on a network file system */
export async function checkLocalDisk(directory: string): Promise<void> {
  const { type } = await statfs(directory);
  const name = NETWORK_FILE_SYSTEMS.get(type >>> 0);
  if (name !== undefined) {
    throw new StorageError(
      `${directory} is on a network file system (${name}): locks and memory maps can't be relied on there; use a local disk`,
    );
  }
}
