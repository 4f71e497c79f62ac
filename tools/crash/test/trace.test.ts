import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { SeededRandom } from '../../../packages/testing/src/seeded-random.ts';
import { diskAfter } from '../trace/power-cuts.ts';
import { readTrace } from '../trace/strace-reader.ts';
import { checkPublishOrder } from '../trace/sync-order.ts';

const DATA = '/d/1.log';

/** Escapes a string as `strace -xx` does. */
function hex(text: string): string {
  return [...Buffer.from(text)].map((byte) => `\\x${byte.toString(16).padStart(2, '0')}`).join('');
}

function open(descriptor: number, path: string, flags: string): string {
  return `7 openat(AT_FDCWD<${hex('/')}>, "${hex(path)}", ${flags}) = ${descriptor}<${hex(path)}>`;
}

function pwrite(descriptor: number, path: string, text: string, position: number): string {
  return `7 pwrite64(${descriptor}<${hex(path)}>, "${hex(text)}", ${text.length}, ${position}) = ${text.length}`;
}

function sync(descriptor: number, path: string): string {
  return `7 fdatasync(${descriptor}<${hex(path)}>) = 0`;
}

function report(text: string): string {
  return `7 write(1<${hex('pipe:[1]')}>, "${hex(`${text}\n`)}", ${text.length + 1}) = ${text.length + 1}`;
}

const OPENED = [open(5, DATA, 'O_RDWR|O_CREAT'), open(6, DATA, 'O_RDWR|O_DSYNC')];

describe('readTrace', () => {
  test('parses resumed, failed and unfinished calls, and tracks file offsets', () => {
    const calls = readTrace(
      [
        ...OPENED,
        `8 pwrite64(5<${hex(DATA)}>, "${hex('ab')}", 2, 10 <unfinished ...>`,
        `7 lseek(5<${hex(DATA)}>, 20, SEEK_SET) = 20`,
        '8 <... pwrite64 resumed>) = 2',
        `7 writev(5<${hex(DATA)}>, [{iov_base="${hex('cd')}", iov_len=2}, {iov_base="${hex('e')}", iov_len=1}], 2) = 3`,
        `7 pwrite64(5<${hex(DATA)}>, "${hex('zz')}", 2, 0) = -1 ENOSPC (No space left on device)`,
        `9   pwrite64(6<${hex(DATA)}>, "${hex('f')}", 1, 30 <unfinished ...>`,
        '9 +++ killed by SIGKILL +++',
      ].join('\n'),
    );
    const writes = calls.flatMap((call) => (call.type === 'write' ? [call] : []));
    assert.deepEqual(
      writes.map(({ bytes, position, isSynchronous, beginLine, endLine }) => [
        String(bytes),
        position,
        isSynchronous,
        beginLine,
        endLine,
      ]),
      [
        ['ab', 10, false, 2, 4],
        ['cde', 20, false, 5, 5],
        ['f', 30, true, 7, Number.POSITIVE_INFINITY],
      ],
    );
    assert.throws(() => readTrace(`7 msync(0x7, 4096, MS_SYNC) = 0`), /unsupported system call/);
    assert.throws(() => readTrace(`7 pwrite64(5<${hex(DATA)}>, "${hex('a')}"..., 2, 0) = 2`), /increase its -s option/);
  });
});

describe('a simulated power cut', () => {
  const calls = readTrace(
    [
      ...OPENED,
      sync(9, '/d'),
      pwrite(5, DATA, 'first', 0),
      sync(5, DATA),
      pwrite(5, DATA, 'second', 5),
      pwrite(6, DATA, 'x', 0),
    ].join('\n'),
  );
  const contents = async (line: number, isHonest = true): Promise<Set<string>> => {
    const found = new Set<string>();
    for (let seed = 0; seed < 40; seed += 1) {
      const disk = await diskAfter(calls, '/d', { line, isHonest, random: new SeededRandom(seed) });
      found.add(disk.filePaths().includes(DATA) ? Buffer.from(disk.fileBytes(DATA)).toString() : 'nothing');
    }
    return found;
  };

  test('keeps synced data, and may keep unsynced data', async () => {
    assert.deepEqual(await contents(4), new Set(['first']));
    assert.deepEqual(await contents(5), new Set(['first', 'firstsecond']));
    assert.deepEqual(await contents(6), new Set(['xirstsecond']));
  });

  test('may lose all data before the first sync, or if the disk ignores syncs', async () => {
    assert.deepEqual(await contents(3), new Set(['', 'first']));
    assert.ok((await contents(6, false)).has('nothing'));
  });
});

describe('checkPublishOrder', () => {
  const file = '/d/1.unfinished';
  const publication = [
    open(7, file, 'O_RDWR|O_CREAT'),
    pwrite(7, file, 'all', 0),
    sync(7, file),
    `7 rename("${hex(file)}", "${hex('/d/1.snapshot')}") = 0`,
    `7 fsync(8<${hex('/d')}>) = 0`,
    report('done publish#1'),
  ];
  const without = (position: number): string[] =>
    checkPublishOrder(readTrace(publication.toSpliced(position, 1).join('\n')), 'done publish').violations.slice();

  test('accepts the order: sync file, rename, sync directory, acknowledge', () => {
    const { counts, violations } = checkPublishOrder(readTrace(publication.join('\n')), 'done publish');
    assert.deepEqual(violations, []);
    assert.deepEqual(counts, { publications: 1, acknowledgements: 1 });
  });

  test('reports a violation if either sync is missing', () => {
    assert.match(without(2).join(), /was renamed at line 2, before it was synced/);
    assert.match(without(4).join(), /before its directory was synced/);
  });
});
