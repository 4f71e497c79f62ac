/** Runs real proxies on loopback. */
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { existsSync } from 'node:fs';
import { writeFile } from 'node:fs/promises';
import { connect } from 'node:net';
import { join } from 'node:path';
import type { TestContext } from 'node:test';
import { freeAddresses } from './free-addresses.ts';
import { skipUnless } from './programs.ts';
import { temporaryDirectory } from './temporary-directory.ts';

export interface ProxyProgram {
  readonly name: string;
  readonly debianPackage: string;
  readonly flags: (directory: string) => readonly string[];
  readonly config: (addr: string, targets: readonly string[]) => string;
}

/** Describes nginx with these `location` blocks, in which the upstream `nodes` stands for the targets. */
export function nginx(locations: string): ProxyProgram {
  return {
    name: 'nginx',
    debianPackage: 'nginx-light',
    flags: (directory) => ['-p', directory, '-c', 'config', '-e', 'stderr'],
    config: (addr, targets) => nginxConfig(addr, targets, locations),
  };
}

function nginxConfig(addr: string, targets: readonly string[], locations: string): string {
  const temporary = ['client_body', 'proxy', 'fastcgi', 'uwsgi', 'scgi'].map((name) => `${name}_temp_path ${name};`);
  return `daemon off; master_process off; pid pid;
events {}
http {
  access_log off; ${temporary.join(' ')}
  upstream nodes { ${targets.map((target) => `server ${target};`).join(' ')} }
  server { listen ${addr}; ${locations} }
}
`;
}

/** Starts a proxy for `targets` and resolves with its address. Skips the test and returns `null` if not installed. */
export async function startProgram(
  t: TestContext,
  program: ProxyProgram,
  ...targets: string[]
): Promise<string | null> {
  const places = [...(process.env['PATH'] ?? '').split(':'), '/usr/sbin'].map((place) => join(place, program.name));
  const path = places.find((place) => existsSync(place));
  if (path === undefined) {
    t.skip(String(skipUnless(false, `the Debian package ${program.debianPackage}`)));
    return null;
  }
  const directory = temporaryDirectory();
  const [addr = ''] = await freeAddresses(1);
  await writeFile(join(directory, 'config'), program.config(addr, targets));
  const child = spawn(path, program.flags(directory), { stdio: ['ignore', 'ignore', 'inherit'] });
  const ended = once(child, 'exit');
  t.after(async () => {
    child.kill('SIGKILL');
    await ended;
  });
  while (!(await accepts(addr))) {
    assert.equal(child.exitCode, null, `${program.name} exited immediately`);
  }
  return addr;
}

async function accepts(addr: string): Promise<boolean> {
  const [host, port] = addr.split(':');
  const socket = connect(Number(port), host);
  try {
    await once(socket, 'connect');
    return true;
  } catch {
    return false;
  } finally {
    socket.destroy();
  }
}
