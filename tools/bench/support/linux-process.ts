/** What Linux knows of this process and its disk; other systems don't tell. */
import { readFileSync, statSync } from 'node:fs';

/**
 * Bytes that the device of this directory has written, for whomever. A process's own `write_bytes` counts each piece of
 * the page cache that it touches as a whole: 256 KiB for a write of one sector.
 */
export function deviceBytes(directory: string): number {
  const { dev } = statSync(directory);
  const [major, minor] = [(dev >>> 8) & 0xfff, (dev & 0xff) | ((dev >>> 12) & 0xfff00)];
  return numberIn(`/sys/dev/block/${major}:${minor}/stat`, /^\s*(?:\d+\s+){6}(\d+)/) * 512;
}

/** Memory that holds no file: what the process itself has allocated. */
export function ownMemoryBytes(): number {
  return numberIn('/proc/self/status', /^RssAnon:\s+(\d+) kB/m) * 1024;
}

function numberIn(path: string, pattern: RegExp): number {
  try {
    return Number(pattern.exec(readFileSync(path, 'utf8'))?.[1] ?? 0);
  } catch {
    return 0;
  }
}
