/** Reads mutants from a file, for trying out a bug without adding it to the table. */
import { readFileSync } from 'node:fs';
import { UsageError } from '../shared/command.ts';
import type { AnyMutant, Patch } from './mutant.ts';

/**
 * Reads a JSON list of mutants. Only `name` and `patches` are required.
 *
 * @throws UsageError
 */
export function readMutants(path: string): readonly AnyMutant[] {
  const value = readJson(path);
  if (!Array.isArray(value)) {
    throw new UsageError(`${path} must hold a list of mutants`);
  }
  return value.map((item: unknown, position) => mutantOf(item, `${path}: item ${position + 1}`));
}

function readJson(path: string): unknown {
  try {
    return JSON.parse(readFileSync(path, 'utf8'));
  } catch (error) {
    throw new UsageError(`cannot read ${path}: ${error instanceof Error ? error.message : String(error)}`);
  }
}

function mutantOf(item: unknown, where: string): AnyMutant {
  if (!isObject(item) || typeof item['name'] !== 'string' || item['name'] === '') {
    throw new UsageError(`${where} needs a name`);
  }
  const patches = item['patches'];
  if (!Array.isArray(patches) || patches.length === 0 || !patches.every(isPatch)) {
    throw new UsageError(`${where} needs patches, each with file, search and replace`);
  }
  if ('test' in item && (typeof item['test'] !== 'string' || item['test'] === '')) {
    throw new UsageError(`${where}: test must be the path of a test file`);
  }
  return { bug: '', origin: '', ...item, name: item['name'], patches };
}

function isPatch(value: unknown): value is Patch {
  return isObject(value) && ['file', 'search', 'replace'].every((field) => typeof value[field] === 'string');
}

function isObject(value: unknown): value is Record<string, unknown> {
  return typeof value === 'object' && value !== null && !Array.isArray(value);
}
