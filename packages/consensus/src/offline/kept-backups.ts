/** Which backups of a folder stay, by their number and their age. Files of other names are left alone. */

/** When it was made, in UTC: so names sort by time. */
const NAME = /^backup-(\d{4})(\d\d)(\d\d)T(\d\d)(\d\d)(\d\d)Z$/;

export interface RetentionOptions {
  /** The newest so many stay, however old they are. Default 7. */
  readonly keepCount?: number | undefined;
  /** Those that are younger than this stay, too, ms. Default 0. */
  readonly keepMs?: number | undefined;
}

export function backupName(wallMs: number): string {
  return `backup-${new Date(wallMs).toISOString().replace(/[-:]|\.\d+/g, '')}`;
}

/** When the newest of these files was made, ms since 1970; `null` if none is a backup. */
export function newestMs(names: readonly string[], nowMs: number): number | null {
  const times = names.map((name) => timeOf(name, nowMs)).filter((time) => time !== null);
  return times.length === 0 ? null : Math.max(...times);
}

/** The backups among these files, oldest first. */
function backupsIn(names: readonly string[], nowMs: number): readonly string[] {
  return names.filter((name) => timeOf(name, nowMs) !== null).sort();
}

/** Which of these files may go. */
export function outdated(
  names: readonly string[],
  { keepCount = 7, keepMs = 0 }: RetentionOptions,
  nowMs: number,
): readonly string[] {
  const backups = backupsIn(names, nowMs);
  return backups.slice(0, -keepCount).filter((name) => nowMs - (timeOf(name, nowMs) ?? nowMs) >= keepMs);
}

/** A date ahead of the clock tells no age, whichever of the two is wrong: such a file neither counts nor goes. */
function timeOf(name: string, nowMs: number): number | null {
  const [, year, month, day, hour, minute, second] = NAME.exec(name) ?? [];
  const timeMs = Date.parse(`${year}-${month}-${day}T${hour}:${minute}:${second}Z`);
  return year !== undefined && timeMs <= nowMs ? timeMs : null;
}
