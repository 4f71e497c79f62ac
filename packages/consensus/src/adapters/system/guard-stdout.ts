import { fstatSync, writeFileSync } from 'node:fs';

/**
 * Makes a command-line program report a failed write to standard output, and exit with code 1 instead of 0. It is not a
 * failure if the reader of a pipe, such as `head`, has exited. Neither kind of write error ends the process.
 */
export function guardStdout(command: string): void {
  const { stdout, stderr } = process;
  if (fstatSync(stdout.fd).isFile()) {
    // Node.js ignores a short write to a file, so the end of the output could be lost without an error.
    stdout._write = (chunk: Uint8Array, _encoding, done) => {
      try {
        writeFileSync(stdout.fd, chunk);
      } catch (error) {
        // Safe: `node:fs` throws only errors.
        return done(error as Error);
      }
      done();
    };
  }
  let hasFailed = false;
  stdout.on('error', (error: NodeJS.ErrnoException) => {
    if (error.code !== 'EPIPE' && !hasFailed) {
      hasFailed = true;
      stderr.write(`${command}: the output is incomplete: ${error.message}\n`);
    }
  });
  process.on('exit', (code) => {
    if (code === 0 && hasFailed) {
      process.exitCode = 1;
    }
  });
}
