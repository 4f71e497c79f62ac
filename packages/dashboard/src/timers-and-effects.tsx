/** The pending timers of an application, and its effects by stage. */
import type { AppStatus } from 'zlayer-consensus/operations';
import { formatCount, formatDuration } from './format.ts';
import { Prose } from './prose.tsx';
import { overdueMs } from './summary.ts';
import { TableHead } from './table-head.tsx';

interface TimersAndEffectsProps {
  readonly app: AppStatus;
  /** The time of the status. */
  readonly nowMs: number;
}

export function TimersAndEffects({ app, nowMs }: TimersAndEffectsProps) {
  const { pendingTimers, effects, failingTimer = null } = app;
  const lateMs = overdueMs(app, nowMs);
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
            <dt>{failingTimer === null ? 'Next' : 'Next attempt'}</dt>
            {lateMs === null ? (
              <dd>{describeNext(app, nowMs)}</dd>
            ) : (
              <dd class="risk">{formatDuration(lateMs)} late</dd>
            )}
          </div>
        </dl>
        {failingTimer !== null && (
          <p class="reason">
            <span class="risk">
              The timer{' '}
              <strong>
                <bdi>{failingTimer.key}</bdi>
              </strong>{' '}
              cannot fire.
            </span>{' '}
            <Prose text="For its error, run `zlayer-consensus timers list`" />
          </p>
        )}
        {failingTimer === null && lateMs !== null && (
          <Hint text="To see the timers, run `zlayer-consensus timers list`" />
        )}
      </section>
      <Effects effects={effects} />
    </div>
  );
}

function describeNext({ nextTimerMs, nextTimerHasGrace }: AppStatus, nowMs: number): string {
  if (nextTimerMs === null) {
    return '–';
  }
  return nextTimerHasGrace && nextTimerMs < nowMs
    ? 'after its grace period'
    : `in ${formatDuration(nextTimerMs - nowMs)}`;
}

function Hint({ text }: { readonly text: string }) {
  return (
    <p class="reason">
      <Prose text={text} />
    </p>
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
      {effects.some(({ failing }) => failing > 0) && (
        <Hint text="For the errors of failing effects, run `zlayer-consensus effects list`" />
      )}
      {effects.some(({ dead }) => dead > 0) && (
        <Hint text="Dead letters wait to be retried or discarded. For their errors, run `zlayer-consensus dead-letters list`" />
      )}
    </section>
  );
}
