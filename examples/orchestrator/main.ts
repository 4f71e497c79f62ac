/** `npm run demo -- orchestrator`: starts three local members, runs tasks on them, and kills the scheduler's process. */
import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { text } from 'node:stream/consumers';
import { fileURLToPath } from 'node:url';
import { program } from 'commander';

const MEMBER = fileURLToPath(new URL('./member.ts', import.meta.url));
const IDS = [1, 2, 3];

const { args: given } = program
  .name('npm run demo -- orchestrator')
  .description("Starts three local members, runs tasks on them, and kills the scheduler's process.")
  .argument('[address...]', 'the addresses of the members; by default, ports 9101 to 9103 on loopback')
  .showSuggestionAfterError(false)
  .parse();
const peers = given.length > 0 ? given : IDS.map((id) => `127.0.0.1:${9100 + id}`);
const directory = mkdtempSync(join(tmpdir(), 'orchestrator-'));
const startedMs = performance.now();
const machines = new Map<number, ChildProcess>();
/** `TASK on MACHINE` for each running task. */
const running = new Set<string>();
let scheduler = 0;
let onChange = (): void => undefined;

function log(what: string): void {
  console.log(`${((performance.now() - startedMs) / 1000).toFixed(1).padStart(5)} s  ${what}`);
}

function start(id: number): void {
  const child = spawn(process.execPath, [...process.execArgv, MEMBER, `${id}`, ...peers], {
    cwd: directory,
    stdio: ['pipe', 'pipe', 'pipe'],
  });
  machines.set(id, child);
  const errors = text(child.stderr);
  child.once('exit', async (code) => {
    if (child.killed) return;
    console.error(`machine ${id} exited with code ${code}:\n${await errors}`);
    for (const each of machines.values()) each.kill('SIGKILL');
    process.exit(1);
  });
  createInterface({ input: child.stdout }).on('line', (line) => {
    log(`machine ${id} ${line}`);
    const [verb, task] = line.split(' ');
    if (verb === 'schedules') scheduler = id;
    if (verb === 'runs') running.add(`${task} on ${id}`);
    if (verb === 'stops') running.delete(`${task} on ${id}`);
    onChange();
  });
}

async function kill(id: number): Promise<void> {
  const child = machines.get(id);
  if (child === undefined) return;
  child.kill('SIGKILL');
  // `close` is emitted after all of the process's output has been read.
  await once(child, 'close');
  log(`machine ${id} was killed`);
  for (const each of running) if (each.endsWith(` on ${id}`)) running.delete(each);
}

function send(id: number, command: string): void {
  log(`> ${command}`);
  machines.get(id)?.stdin?.write(`${command}\n`);
}

/** Resolves when `count` tasks are running, each on exactly one machine. */
async function whenRunning(count: number): Promise<void> {
  const tasks = () => new Set([...running].map((each) => each.split(' ')[0]));
  while (running.size !== count || tasks().size !== count) {
    await new Promise<void>((resolve) => {
      onChange = resolve;
    });
  }
  log(`${count} tasks run, each on one machine`);
}

for (const id of IDS) start(id);
send(1, 'run web 4');
send(2, 'run mail 2');
await whenRunning(6);
const killed = scheduler;
await kill(killed);
await whenRunning(6);
start(killed);
send(killed, 'run web 7');
await whenRunning(9);
send(killed, 'stop mail');
await whenRunning(7);
await Promise.all(IDS.map(kill));
rmSync(directory, { recursive: true });
