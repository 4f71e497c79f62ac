/**
 * When the file's log is copied into the database. That waits for the disk three times; but each group of another node
 * makes SQLite read all of the log again. So it is done when this reading has cost about as much, or the log is long.
 */
const READ_FRAMES_MAX = 10_000;
const LOG_FRAMES_MAX = 2000;
/** If somebody reads an old state the log stays, and the next attempt waits for so many more. */
const NEW_FRAMES_MIN = 250;
/** The longest of those waits is for the log itself, which goes to the disk in the background in steps of this size. */
const SYNC_FRAMES = 400;

export class CheckpointPlan {
  #readFrames = 0;
  #leftFrames = 0;
  #syncedFrames = 0;

  noteAppend(logFrames: number): void {
    this.#readFrames += logFrames;
  }

  noteCheckpoint(logFrames: number): void {
    this.#readFrames = 0;
    this.#leftFrames = logFrames;
    this.#syncedFrames = logFrames;
  }

  /** Is a step in the background due? It counts as taken then. */
  takeSync(logFrames: number): boolean {
    const isDue = logFrames - this.#syncedFrames >= SYNC_FRAMES;
    this.#syncedFrames = isDue ? logFrames : this.#syncedFrames;
    return isDue;
  }

  isDue(logFrames: number): boolean {
    return logFrames - this.#leftFrames >= (this.#readFrames < READ_FRAMES_MAX ? LOG_FRAMES_MAX : NEW_FRAMES_MIN);
  }
}
