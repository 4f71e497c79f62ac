/** The hook through which a simulated disk is made to fail or stall. */

export interface DiskOperation {
  /** `commit` is a commit of the state machine's database. All other types are file system calls. */
  readonly type:
    | 'open'
    | 'list'
    | 'make-directory'
    | 'read'
    | 'write'
    | 'truncate'
    | 'sync'
    | 'rename'
    | 'remove'
    | 'sync-directory'
    | 'commit';
  readonly path: string;
  /** Number of bytes to read or write, or 0 for other operations. */
  readonly bytes: number;
}

/** A failed operation. */
export interface DiskFault {
  readonly error: Error;
  /** Number of bytes that were written before the failure (a short write). */
  readonly doneBytes: number;
}

/** Injects failures and delays. It must be deterministic when used in a simulation. */
export interface DiskFaults {
  /** Called before each operation. Returns `null` to let it succeed, or a promise to delay it. */
  before(operation: DiskOperation): DiskFault | null | Promise<DiskFault | null>;
}

export const NO_DISK_FAULTS: DiskFaults = Object.freeze({ before: () => null });

/** Creates an error like the one that Node.js throws for a failed system call. */
export function systemError(code: 'EIO' | 'ENOSPC' | 'ENOENT' | 'EROFS', operation: DiskOperation): Error {
  const error = new Error(`${code}: ${operation.type} '${operation.path}'`);
  return Object.assign(error, { code, syscall: operation.type, path: operation.path });
}
