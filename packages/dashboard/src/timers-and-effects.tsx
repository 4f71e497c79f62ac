/** The pending timers of an application, and its effects by stage and by queue. */
import type { AppStatus, EffectQueueStatus, EffectStatus } from 'zlayer-consensus/operations';
import { formatCount, formatDuration } from './format.ts';
import { Prose } from './prose.tsx';
import { overdueMs } from './summary.ts';
import { TableHead } from './table-head.tsx';

interface TimersAndEffectsProps {
  readonly app: AppStatus;
  readonly queues: readonly EffectQueueStatus[];
  /** The time of the status. */
  readonly nowMs: number;
  readonly isCurrent: boolean;
}

export function TimersAndEffects({ app, queues, nowMs, isCurrent }: TimersAndEffectsProps) {
  const { pendingTimers, effects, failingTimer = null } = app;
  const lateMs = overdueMs(app, nowMs);
  return (
    <div class="app">
      <section aria-labelledby="timers">
        <Heading id="timers" title="Timers" isCurrent={isCurrent} />
        <dl class="figures">
          <div>
            <dt>Pending</dt>
            <dd>{formatCount(pendingTimers)}</dd>
          </div>
          <div>
            <dt>{failingTimer === null ? 'Next' : 'Next attempt'}</dt>
            {lateMs === null ? (
              <dd>{isCurrent ? describeNext(app, nowMs) : '–'}</dd>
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
      <Effects effects={effects} queues={queues} isCurrent={isCurrent} />
    </div>
  );
}

function Heading({
  id,
  title,
  isCurrent,
}: {
  readonly id: string;
  readonly title: string;
  readonly isCurrent: boolean;
}) {
  return (
    <div class="bar">
      <h2 id={id}>{title}</h2>
      {!isCurrent && <p class="quiet">outdated</p>}
    </div>
  );
}

function describeNext({ nextTimerMs, nextTimerHasGrace, hold = null }: AppStatus, nowMs: number): string {
  if (hold !== null) {
    return 'held';
  }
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

function Counts({ pending, failing, dead }: Omit<EffectStatus, 'name'>) {
  const cell = (count: number, level: string) => <td class={count === 0 ? 'quiet' : level}>{formatCount(count)}</td>;
  return (
    <>
      {cell(pending, '')}
      {cell(failing, 'risk')}
      {cell(dead, 'bad')}
    </>
  );
}

function Queues({ queues }: Pick<TimersAndEffectsProps, 'queues'>) {
  return (
    <table class="effects queues">
      <TableHead columns={['Longest queues', 'Pending', 'Failing', 'Dead']} />
      {queues.map(({ effect, queue, ...counts }) => (
        <tbody key={`${effect}/${queue}`}>
          <tr>
            <th scope="row">
              <span class="quiet">{effect}</span> <bdi>{queue}</bdi>
            </th>
            <Counts {...counts} />
          </tr>
        </tbody>
      ))}
    </table>
  );
}

type EffectsProps = Pick<AppStatus, 'effects'> & Pick<TimersAndEffectsProps, 'queues' | 'isCurrent'>;

function Effects({ effects, queues, isCurrent }: EffectsProps) {
  return (
    <section aria-labelledby="effects">
      <Heading id="effects" title="Effects" isCurrent={isCurrent} />
      {effects.length === 0 ? (
        <p class="quiet">The application defines none.</p>
      ) : (
        <table class="effects">
          <TableHead columns={['Name', 'Pending', 'Failing', 'Dead']} />
          {effects.map((effect) => (
            <tbody key={effect.name}>
              <tr>
                <th scope="row">{effect.name}</th>
                <Counts {...effect} />
              </tr>
            </tbody>
          ))}
        </table>
      )}
      {queues.length > 0 && <Queues queues={queues} />}
      {effects.some(({ failing }) => failing > 0) && (
        <Hint text="For the errors of failing effects, run `zlayer-consensus effects list`" />
      )}
      {effects.some(({ dead }) => dead > 0) && (
        <Hint text="Dead letters wait to be retried or discarded. For their errors, run `zlayer-consensus dead-letters list`" />
      )}
    </section>
  );
}
