/** The main view: a summary, the members, recent events and latencies. */
import type { ClusterStatus, StatusUpdate } from 'zlayer-consensus/operations';
import { LatencyChart } from './latency-chart.tsx';
import { Members } from './members.tsx';
import { summarize } from './summary.ts';
import { Timeline } from './timeline.tsx';

export interface ClusterPageProps {
  readonly latest: StatusUpdate;
  readonly updates: readonly StatusUpdate[];
  readonly history: StatusUpdate['history'];
  readonly isAnswering: boolean;
  readonly token: string | null;
}

export function ClusterPage({ latest, updates, history, isAnswering, token }: ClusterPageProps) {
  const { mayAct } = latest;
  // If the node stops responding, only its member list stays valid. Nothing may still be shown as healthy.
  const status: ClusterStatus = isAnswering ? latest.status : { ...latest.status, state: 'shutdown', leader: null };
  const summary = summarize(latest.status, isAnswering);
  // The summary already reports this.
  const reasons = status.health.reasons.filter(({ code }) => code !== 'NO_LEADER' && code !== 'STOPPED');
  return (
    <main>
      <header>
        <h1>{status.clusterName}</h1>
        <p class="quiet">
          as node {status.nodeId} sees it · {status.address}
        </p>
      </header>
      <section class={`summary ${summary.level}`} aria-live="polite">
        <h2>{summary.title}</h2>
        <p>{summary.advice}</p>
        <Leader status={status} />
      </section>
      {reasons.map(({ code, message }) => (
        <p key={code} class="reason">
          <strong>{code}</strong> {message}
        </p>
      ))}
      <Members status={status} mayAct={mayAct} token={token} />
      {status.state === 'leader' && <LatencyChart updates={updates} />}
      <Timeline history={history} />
    </main>
  );
}

function Leader({ status: { leader, leaderSinceMs, term, nodeId } }: { readonly status: ClusterStatus }) {
  if (leader === null) {
    return null;
  }
  const since = leaderSinceMs === null ? '' : ` since ${new Date(leaderSinceMs).toLocaleTimeString()}`;
  return (
    <p class="leader">
      Node {leader.id} leads{since}, in term {term}.{' '}
      {leader.id !== nodeId && <a href={`//${leader.address}${location.pathname}`}>Open the leader's dashboard</a>}
    </p>
  );
}
