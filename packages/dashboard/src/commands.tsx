/** The commands of an application with their rates, failures and times, and the numbers of watches and keys. */
import type { ClusterStatus } from 'zlayer-consensus/operations';
import { type CommandRow, type Interval, rowsOf, slownessOf, spanMsOf } from './command-rates.ts';
import { formatCount, formatDuration, formatMs, formatRate, plural } from './format.ts';
import { TableHead } from './table-head.tsx';

const COLUMNS = ['Command', 'Recent mean', 'Per second', 'Calls', 'Rejected', 'Failed', 'Refused', 'Mean', 'Longest'];

interface CommandsProps {
  /** The status of the node whose counters are shown. */
  readonly status: ClusterStatus;
  readonly intervals: readonly Interval[];
  readonly isCurrent: boolean;
}

export function Commands({ status: { usage, nodeId, isCatalogue, isStateFull }, intervals, isCurrent }: CommandsProps) {
  if (usage === undefined || usage.commands.length === 0) {
    return null;
  }
  const { commands, watchCount, keyCount } = usage;
  const recent = isCurrent ? intervals : [];
  const rows = rowsOf(commands, recent);
  const slowestMs = Math.max(...rows.map((row) => slownessOf(row) ?? 0));
  const node = `${isCatalogue ? 'host' : 'node'} ${nodeId}`;
  return (
    <section aria-labelledby="commands" class={isCurrent ? '' : 'outdated'}>
      <div class="bar wraps">
        <h2 id="commands">{isCatalogue ? `Commands in the replicas of ${node}` : `Commands on ${node}`}</h2>
        <p class="quiet">
          {!isCurrent && 'outdated · '}
          {plural(watchCount, 'watch', 'watches')} on {node}
          {keyCount !== null && ` · ${plural(keyCount, 'idempotency key')}`}
        </p>
      </div>
      <div class="scroll">
        <table class="members commands">
          <TableHead columns={COLUMNS} />
          {rows.map((row) => (
            <Command key={row.key} row={row} slowestMs={slowestMs} isStateFull={isStateFull} />
          ))}
        </table>
      </div>
      <small>
        The slowest first. The counts cover the time since {node} started.
        {recent.length > 0 && ` Recent means and rates cover the last ${formatDuration(spanMsOf(recent))}.`}
      </small>
    </section>
  );
}

interface CommandProps {
  readonly row: CommandRow;
  readonly slowestMs: number;
  readonly isStateFull: boolean;
}

function Command({ row, slowestMs, isStateFull }: CommandProps) {
  const { name, kind, calls, callCount, refusedCount, perSecond, recentMeanMs, meanMs, maxMs } = row;
  const count = (value: number, level = '') => ({ text: formatCount(value), level: value === 0 ? 'quiet' : level });
  const figure = (value: number | null, format: (value: number) => string) =>
    value === null ? { text: '–', level: 'quiet' } : { text: format(value), level: '' };
  const cells = [
    figure(recentMeanMs, formatMs),
    figure(perSecond, formatRate),
    count(callCount),
    count(calls.rejected),
    count(calls.failed, row.hasFailedRecently ? 'bad' : ''),
    // A leader of the previous release does not count refusals.
    refusedCount === undefined ? figure(null, formatCount) : count(refusedCount, isStateFull ? 'bad' : ''),
    figure(meanMs, formatMs),
    figure(meanMs === null ? null : maxMs, formatMs),
  ];
  const percent = slowestMs === 0 ? 0 : (100 * (slownessOf(row) ?? 0)) / slowestMs;
  return (
    <tbody>
      <tr>
        <th scope="row">
          {name} {kind !== null && <span class="role">{kind}</span>}
          <div class="track">
            <div class="share" style={{ width: `${Math.round(percent)}%` }} />
          </div>
        </th>
        {cells.map(({ text, level }, at) => (
          <td key={at} data-label={COLUMNS[at + 1]} class={level}>
            {text}
          </td>
        ))}
      </tr>
    </tbody>
  );
}
