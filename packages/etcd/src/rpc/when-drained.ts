import type { Writable } from 'node:stream';

/** Resolves when a stream that is full takes more, or is closed, however that came. */
export function whenDrained(stream: Writable): Promise<void> {
  return new Promise((resolve) => {
    const done = (): void => {
      stream.off('drain', done).off('close', done);
      resolve();
    };
    stream.on('drain', done).on('close', done);
  });
}
