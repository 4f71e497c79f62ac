/**
 * The addresses of moved members, set by an operator: `{ "2": "10.0.0.22:9000" }`. They are kept outside the log, since
 * one node can't change a committed entry. A node must prove its membership, so a wrong address is harmless.
 */
import { join } from 'node:path';
import { CorruptionError } from '../base/errors.ts';
import { isNodeId, type NodeId } from '../core/ids.ts';
import { readJsonFile, writeJsonFile } from './json-file.ts';

const FILE = 'moved.json';

/** @throws CorruptionError when the file is of another form */
export async function readMovedMembers(directory: string): Promise<ReadonlyMap<NodeId, string>> {
  const content = await readJsonFile(directory, FILE);
  const moved = Object.entries(content ?? {}).map(([id, address]) => [Number(id), address] as const);
  const isRight = moved.every(
    (member): member is [NodeId, string] => isNodeId(member[0]) && typeof member[1] === 'string',
  );
  if (content === undefined || !isRight) {
    throw new CorruptionError(
      `${join(directory, FILE)} must hold the addresses of members by id: correct it, or remove it`,
    );
  }
  return new Map(moved);
}

export async function writeMovedMembers(directory: string, moved: ReadonlyMap<NodeId, string>): Promise<void> {
  await writeJsonFile(directory, FILE, Object.fromEntries(moved));
}
