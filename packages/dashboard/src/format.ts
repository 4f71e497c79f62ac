/** Formats numbers for display. */

export function formatCount(count: number): string {
  return count.toLocaleString('en');
}

/** Returns `1 voter`, `2 voters` and so on. */
export function plural(count: number, one: string, many: string = `${one}s`): string {
  return `${formatCount(count)} ${count === 1 ? one : many}`;
}

/** Returns `node 1`, `nodes 1, 2 and 3` and so on. */
export function nameIds(noun: string, ids: readonly number[]): string {
  return ids.length === 1 ? `${noun} ${ids[0]}` : `${noun}s ${ids.slice(0, -1).join(', ')} and ${ids.at(-1)}`;
}

/** Says that a list is incomplete. */
export function describeShare(listedCount: number, count: number): string {
  return `Only ${formatCount(listedCount)} of ${formatCount(count)} are listed.`;
}

export function formatRate(rate: number): string {
  if (rate > 0 && rate < 0.01) {
    return '< 0.01';
  }
  return rate < 10 ? rate.toLocaleString('en', { maximumSignificantDigits: 2 }) : formatCount(Math.round(rate));
}

/** Formats a short time. The unit is always ms, so that the times in a column can be compared at a glance. */
export function formatMs(ms: number): string {
  return `${ms < 10 ? ms.toFixed(ms < 1 ? 3 : 1) : formatCount(Math.round(ms))} ms`;
}

const BYTE_UNITS = ['B', 'kB', 'MB', 'GB', 'TB', 'PB'];

export function formatBytes(bytes: number): string {
  const powerOfThousand = Math.floor(Math.log10(Math.max(1, bytes)) / 3);
  const unitIndex = Math.min(BYTE_UNITS.length - 1, powerOfThousand);
  const value = bytes / 1000 ** unitIndex;
  const decimals = unitIndex > 0 && value < 10 ? 1 : 0;
  return `${value.toFixed(decimals)} ${BYTE_UNITS[unitIndex]}`;
}

export function formatDuration(ms: number): string {
  const seconds = Math.max(0, Math.round(ms / 1000));
  if (seconds < 120) {
    return `${seconds} s`;
  }
  if (seconds < 2 * 3600) {
    return `${Math.floor(seconds / 60)} min`;
  }
  return seconds < 2 * 86_400 ? `${Math.floor(seconds / 3600)} h` : `${Math.floor(seconds / 86_400)} days`;
}

/** Returns the local time of day on the 24-hour clock. */
export function formatTime(atMs: number): string {
  return new Date(atMs).toLocaleTimeString('en-GB');
}
