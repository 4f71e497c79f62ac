/**
 * The seed that has last caught each mutant. Any change of timing can change the course of a seed, so the tool
 * maintains this file itself: a stale pin costs one search.
 */
import { readFileSync, writeFileSync } from 'node:fs';

const PINS_FILE = new URL('./pinned-seeds.json', import.meta.url);

/** Returns the pinned seeds, by the name of their mutant. */
export function readPins(file: URL | string = PINS_FILE): ReadonlyMap<string, number> {
  return new Map(Object.entries(JSON.parse(readFileSync(file, 'utf8'))));
}

/**
 * Pins the seeds in `caught`, and removes the pins of mutants that are not in `names`. Returns whether the file has
 * changed.
 */
export function updatePins(
  names: readonly string[],
  caught: ReadonlyMap<string, number>,
  file: URL | string = PINS_FILE,
): boolean {
  const pins = new Map([...readPins(file), ...caught]);
  const text = `${JSON.stringify(Object.fromEntries(names.toSorted().map((name) => [name, pins.get(name)])), null, 2)}\n`;
  const hasChanged = text !== readFileSync(file, 'utf8');
  if (hasChanged) {
    writeFileSync(file, text);
  }
  return hasChanged;
}
