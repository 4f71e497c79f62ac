/** The pending timers of an application, and its effects by stage. */
import type { AppStatus } from 'zlayer-consensus/operations';
import { formatCount, formatDuration } from './format.ts';
import { overdueMs } from './summary.ts';
import { TableHead } from './table-head.tsx';

interface TimersAndEffectsProps {
  readonly app: AppStatus;
  /** The time of the status. */
  readonly nowMs: number;
}

export function TimersAndEffects({ app, nowMs }: TimersAndEffectsProps) {
  const { pendingTimers, nextTimerMs, effects } = app;
  const lateMs = overdueMs(app, nowMs);
  const next = nextTimerMs === null ? '–' : `in ${formatDuration(nextTimerMs - nowMs)}`;
  return (
    <div class="app">
      <section aria-labelledby="timers">
        <h2 id="timers">Timers</h2>
        <dl class="figures">
          <div>
            <dt>Pending</dt>
            <dd>{formatCount(pendingTimers)}</dd>
          </div>
          <div>
            <dt>Next</dt>
            {lateMs === null ? <dd>{next}</dd> : <dd class="risk">{formatDuration(lateMs)} late</dd>}
          </div>
        </dl>
      </section>
      <Effects effects={effects} />
    </div>
  );
}

function Effects({ effects }: Pick<AppStatus, 'effects'>) {
  const cell = (count: number, level: string) => <td class={count === 0 ? 'quiet' : level}>{formatCount(count)}</td>;
  return (
    <section aria-labelledby="effects">
      <h2 id="effects">Effects</h2>
      {effects.length === 0 ? (
        <p class="quiet">The application defines none.</p>
      ) : (
        <table class="effects">
          <TableHead columns={['Name', 'Pending', 'Failing', 'Dead']} />
          {effects.map((effect) => (
            <tbody key={effect.name}>
              <tr>
                <th scope="row">{effect.name}</th>
                {cell(effect.pending, '')}
                {cell(effect.failing, 'risk')}
                {cell(effect.dead, 'bad')}
              </tr>
            </tbody>
          ))}
        </table>
      )}
      {effects.some(({ dead }) => dead > 0) && (
        <small>To retry or discard dead letters, run zlayer-consensus dead-letters.</small>
      )}
    </section>
  );
}
