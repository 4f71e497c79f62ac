/** Reads a frozen file to its end beside the writes of the application. */
import type { FrozenFile } from '../frozen-file.ts';
import { nowMs, pause } from '../system/pause.ts';

/** Leaves three quarters of the time to writes. */
export async function* readChunks(frozen: FrozenFile): AsyncIterable<Uint8Array> {
  for (;;) {
    const startMs = nowMs();
    const chunk = frozen.readNext();
    if (chunk === null) {
      return;
    }
    const tookMs = nowMs() - startMs;
    yield chunk;
    await pause(3 * tookMs);
  }
}
