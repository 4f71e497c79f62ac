/**
 * Replays the system calls that strace has recorded, and derives what a power cut may leave, as ALICE does (Pillai et al.,
 * OSDI 2014). It promises only what POSIX does: contents are durable after a sync of the file, and a name after a sync of
 * its directory. ext4 promises more, and would hide a missing sync. The trace includes the writes of SQLite and LMDB.
 */
import { mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { basename, dirname, join, relative, resolve } from 'node:path';

/** Contents by relative path, parents first; `null` for a directory. */
export type Image = ReadonlyMap<string, Buffer | null>;

/** Each function decides whether one unsynced change survives the cut. */
export interface Survival {
  readonly name: () => boolean;
  readonly sector: () => boolean;
}

interface File {
  readonly type: 'file';
  cached: Buffer;
  synced: Buffer;
}

interface Directory {
  readonly type: 'directory';
  readonly cached: Map<string, File | Directory>;
  synced: ReadonlyMap<string, File | Directory>;
}

const SECTOR_BYTES = 512;
const EMPTY = Buffer.alloc(0);
const CALLS = /^(open|mkdir|rename|link|unlink|rmdir|p?writev?|lseek|ftruncate|fsync|fdatasync)(at2?|64)?$/;

/** Prints each successful call on one line, with all bytes and the paths of descriptors in hex. */
export const STRACE: readonly string[] = [
  'strace',
  '-fzyxx',
  '--seccomp-bpf',
  '-s67108864',
  `--trace=/${CALLS.source}`,
];

export function readImage(root: string): Image {
  const entries = readdirSync(root, { recursive: true, withFileTypes: true }).filter((entry) => !entry.isSocket());
  return new Map(
    entries.map((entry) => {
      const path = join(entry.parentPath, entry.name);
      return [relative(root, path), entry.isDirectory() ? null : readFileSync(path)];
    }),
  );
}

export function writeImage(root: string, image: Image): void {
  for (const [path, bytes] of image) {
    if (bytes === null) {
      mkdirSync(join(root, path));
    } else {
      writeFileSync(join(root, path), bytes);
    }
  }
}

export class TracedDisk {
  readonly #root: string;
  readonly #top = newDirectory();
  readonly #descriptors = new Map<number, { position: number; readonly isSynchronous: boolean }>();

  /** All that is in `root` now counts as durable. */
  constructor(root: string) {
    this.#root = root;
    for (const [name, bytes] of readImage(root)) {
      const path = join(root, name);
      this.#link(path, bytes === null ? newDirectory() : { type: 'file', cached: bytes, synced: bytes });
      sync(this.#find(dirname(path)));
    }
  }

  /** Applies one line of the trace. Returns a description if it has changed or synced something, and otherwise `null`. */
  apply(line: string): string | null {
    const open = line.indexOf('(');
    const [, call = ''] = CALLS.exec(line.slice(0, open).replace(/^\d+ +/, '')) ?? [];
    const [args = '', returned = ''] = line.slice(open + 1).split(/\) += /);
    const result = Number.parseInt(returned, 10);
    const takesPaths = /open|dir|rename|link/.test(call);
    const [path = '', target = ''] = takesPaths
      ? Array.from(args.matchAll(/(?:<([^>]*)>, )?"([^"]*)"/g), ([, base, name]) =>
          resolve(`${fromHex(base)}`, `${fromHex(name)}`),
        )
      : [`${fromHex(/^\d+<([^>]*)>/.exec(args)?.[1])}`];
    if (call === '' || !`${path}/`.startsWith(`${this.#root}/`)) {
      return null;
    }
    const description = `${call} ${relative(this.#root, path)}`;
    if (call === 'open') {
      return this.#open(path, args, result) ? description : null;
    }
    if (takesPaths) {
      this.#changeName(call, path, target);
    } else {
      this.#changeContents(call, this.#find(path), args, result);
    }
    return call === 'lseek' ? null : description;
  }

  /** Returns what a power cut leaves now. */
  image(survives: Survival): Image {
    const image = new Map<string, Buffer | null>();
    const visit = ({ cached, synced }: Directory, parent: string): void => {
      for (const name of [...new Set([...cached.keys(), ...synced.keys()])].sort()) {
        const node = (survives.name() ? cached : synced).get(name);
        if (node?.type === 'file') {
          image.set(join(parent, name), contentsAfterCut(node, survives));
        } else if (node !== undefined) {
          image.set(join(parent, name), null);
          visit(node, join(parent, name));
        }
      }
    };
    visit(this.#top, '');
    return image;
  }

  /** Returns true if the call has created or emptied the file. */
  #open(path: string, flags: string, descriptor: number): boolean {
    const node = this.#find(path);
    this.#descriptors.set(descriptor, { position: 0, isSynchronous: /O_D?SYNC/.test(flags) });
    if (node === undefined && flags.includes('O_CREAT')) {
      this.#link(path, { type: 'file', cached: EMPTY, synced: EMPTY });
      return true;
    }
    if (node?.type === 'file' && flags.includes('O_TRUNC')) {
      node.cached = EMPTY;
      return true;
    }
    return false;
  }

  #changeName(call: string, path: string, target: string): void {
    if (call === 'rename' || call === 'link') {
      this.#link(target, this.#find(path));
    }
    if (call !== 'link') {
      this.#link(path, call === 'mkdir' ? newDirectory() : undefined);
    }
  }

  #changeContents(call: string, node: File | Directory | undefined, args: string, result: number): void {
    const descriptor = this.#descriptors.get(Number.parseInt(args, 10));
    const lastArgument = Number(args.slice(args.lastIndexOf(' ')));
    if (call.endsWith('sync')) {
      sync(node);
    } else if (node?.type !== 'file' || descriptor === undefined) {
      return;
    } else if (call === 'lseek') {
      descriptor.position = result;
    } else if (call === 'ftruncate') {
      node.cached = Buffer.concat([node.cached], lastArgument);
    } else {
      const bytes = Buffer.concat(
        args
          .split('"')
          .filter((_, at) => at % 2 === 1)
          .map(fromHex),
        result,
      );
      const position = call.startsWith('p') ? lastArgument : descriptor.position;
      descriptor.position += call.startsWith('p') ? 0 : result;
      node.cached = overwrite(node.cached, position, bytes);
      node.synced = descriptor.isSynchronous ? overwrite(node.synced, position, bytes) : node.synced;
    }
  }

  #find(path: string): File | Directory | undefined {
    if (path === this.#root) {
      return this.#top;
    }
    const parent = path.startsWith(this.#root) ? this.#find(dirname(path)) : undefined;
    return parent?.type === 'directory' ? parent.cached.get(basename(path)) : undefined;
  }

  #link(path: string, node: File | Directory | undefined): void {
    const parent = this.#find(dirname(path));
    if (parent?.type === 'directory' && node !== undefined) {
      parent.cached.set(basename(path), node);
    } else if (parent?.type === 'directory') {
      parent.cached.delete(basename(path));
    }
  }
}

function newDirectory(): Directory {
  return { type: 'directory', cached: new Map(), synced: new Map() };
}

function sync(node: File | Directory | undefined): void {
  if (node?.type === 'file') {
    node.synced = node.cached;
  } else if (node !== undefined) {
    node.synced = new Map(node.cached);
  }
}

/** Returns a new buffer, because images share the old one. */
function overwrite(contents: Buffer, position: number, bytes: Buffer): Buffer {
  const result = Buffer.concat([contents], Math.max(contents.length, position + bytes.length));
  result.set(bytes, position);
  return result;
}

function contentsAfterCut({ cached, synced }: File, survives: Survival): Buffer {
  if (cached.equals(synced)) {
    return synced;
  }
  const result = Buffer.concat([synced], (survives.sector() ? cached : synced).length);
  for (let at = 0; at < Math.min(result.length, cached.length); at += SECTOR_BYTES) {
    if (survives.sector()) {
      cached.copy(result, at, at, at + SECTOR_BYTES);
    }
  }
  return result;
}

function fromHex(text = ''): Buffer {
  return Buffer.from(text.replaceAll('\\x', ''), 'hex');
}
