/** Validates schedules that are given rather than drawn: their format, and that the cluster can survive them. */
import { UsageError } from '../../shared/command.ts';
import { isScripted, type Workload } from '../run/sim-options.ts';
import { isTimed, type ScheduleItem } from './fault-item.ts';

/** An invalid schedule. The message lists every problem. */
export class ScheduleError extends UsageError {
  override readonly name = 'ScheduleError';
  readonly problems: readonly string[];

  constructor(problems: readonly string[]) {
    super(`invalid schedule: ${problems.join('; ')}`);
    this.problems = problems;
  }
}

/** The required fields of each action, besides `type`. */
const FIELDS: { readonly [Type in ScheduleItem['action']['type']]: readonly string[] } = {
  link: ['links', 'condition', 'forMs'],
  partition: ['side', 'isOneWay', 'forMs'],
  flap: ['links', 'periodMs', 'forMs'],
  crash: ['target', 'afterCalls', 'downMs'],
  restart: ['target', 'downMs'],
  move: ['targets', 'downMs'],
  stall: ['target', 'forMs'],
  'slow-apply': ['target', 'msPerEntry', 'isBlocking', 'forMs'],
  'clock-rate': ['target', 'rate'],
  'clock-jump': ['target', 'byMs'],
  'disk-slow': ['target', 'extraMs', 'forMs'],
  'disk-full': ['target', 'forMs'],
  'disk-low': ['targets', 'forMs'],
  'disk-fail': ['target', 'operation', 'after'],
  'bit-flip': ['target', 'downMs'],
  'disk-loss': ['target', 'downMs'],
  'tail-loss': ['target', 'fault', 'downMs'],
  rollback: ['target', 'forMs'],
  'wrong-state': ['target'],
  'non-member': ['target', 'claim', 'ahead'],
  hostile: ['target', 'act', 'count'],
  overload: ['msPerMessage', 'msPerApply', 'times', 'forMs'],
  'add-node': ['isVoter'],
  promote: [],
  demote: ['target'],
  remove: ['target'],
  'add-again': [],
  replace: ['target'],
  transfer: ['to'],
  elect: ['target'],
  snapshot: ['target'],
  purge: ['target'],
  impatience: ['rate', 'forMs'],
  scripted: ['point', 'visit', 'fault'],
};

/** @throws ScheduleError */
export function parseSchedule(value: unknown): readonly ScheduleItem[] {
  if (!Array.isArray(value)) {
    throw new ScheduleError(['expected a list of items']);
  }
  const problems = value.flatMap((item: unknown, position) => problemsOf(item, position));
  if (problems.length > 0) {
    throw new ScheduleError(problems);
  }
  // Safe: every item was validated above.
  return value as ScheduleItem[];
}

/** @throws ScheduleError if the schedule is that of another kind of workload. */
export function checkWorkload(schedule: readonly ScheduleItem[] = [], workload: Workload = 'kv'): void {
  const type = schedule.find((item) => isTimed(item) === isScripted(workload))?.action.type;
  if (type !== undefined) {
    throw new ScheduleError([`${workload} cannot run an item of type '${type}'; name the workload of this schedule`]);
  }
}

/**
 * Checks that a quorum remains without the nodes that stay down permanently. Otherwise the cluster cannot heal.
 *
 * @throws ScheduleError
 */
export function checkQuorumLeft(schedule: readonly ScheduleItem[], nodes: number): void {
  const gone = new Set<unknown>();
  for (const { id, action } of schedule) {
    if (action.type === 'crash' && action.downMs === null) {
      gone.add(typeof action.target === 'number' ? action.target : `item ${id}`);
    }
  }
  if (gone.size === 0 || 2 * (nodes - gone.size) > nodes) {
    return;
  }
  throw new ScheduleError([
    `${gone.size} of ${nodes} nodes stay down permanently, so no quorum is left in the healed phase; give their crashes a downMs, or start with ${2 * gone.size + 1} nodes`,
  ]);
}

function problemsOf(item: unknown, position: number): readonly string[] {
  const where = `item ${position + 1}`;
  if (!isObject(item)) {
    return [`${where} is not an object`];
  }
  const problems: string[] = [];
  if (!Number.isSafeInteger(item['id'])) {
    problems.push(`${where}: id must be an integer`);
  }
  if (!isTime(item['atMs'])) {
    problems.push(`${where}: atMs must be a non-negative number`);
  }
  const action = item['action'];
  const type = isObject(action) ? action['type'] : undefined;
  if (!isObject(action) || typeof type !== 'string' || !Object.hasOwn(FIELDS, type)) {
    return [...problems, `${where}: action.type must be one of ${Object.keys(FIELDS).join(', ')}`];
  }
  for (const field of FIELDS[type as ScheduleItem['action']['type']]) {
    if (!(field in action)) {
      problems.push(`${where}: a '${type}' needs ${field}`);
    } else if (field === 'forMs' && !isTime(action[field])) {
      problems.push(`${where}: forMs must be a non-negative number`);
    }
  }
  return problems;
}

function isObject(value: unknown): value is Record<string, unknown> {
  return typeof value === 'object' && value !== null && !Array.isArray(value);
}

function isTime(value: unknown): boolean {
  return typeof value === 'number' && value >= 0 && Number.isFinite(value);
}
