/** The leader's request rate and latency over the last two minutes. */
import { useEffect, useRef } from 'preact/hooks';
import uPlot from 'uplot';
import 'uplot/dist/uPlot.min.css';
import type { ClusterStatus, StatusUpdate } from 'zlayer-consensus/operations';

const HEIGHT = 150;

/** The minimum time span of the chart, in seconds. It grows with the available data. */
const SPAN_MIN = 30;

export function LatencyChart({ updates }: { readonly updates: readonly StatusUpdate[] }) {
  const place = useRef<HTMLDivElement>(null);
  const chart = useRef<uPlot | null>(null);
  const points = pointsOf(updates);
  const data: uPlot.AlignedData = [
    points.map(({ second }) => second),
    points.map(({ rate }) => rate),
    points.map(({ slowMs }) => slowMs),
  ];
  const latest = useRef(data);
  latest.current = data;
  useEffect(() => {
    const element = place.current;
    if (element === null) {
      return undefined;
    }
    const draw = (): void => {
      chart.current?.destroy();
      chart.current = new uPlot(optionsOf(element), latest.current, element);
    };
    draw();
    const scheme = matchMedia('(prefers-color-scheme: dark)');
    scheme.addEventListener('change', draw);
    const observer = new ResizeObserver(() => chart.current?.setSize({ width: element.clientWidth, height: HEIGHT }));
    observer.observe(element);
    return () => {
      scheme.removeEventListener('change', draw);
      observer.disconnect();
      chart.current?.destroy();
    };
  }, []);
  useEffect(() => chart.current?.setData(latest.current));
  const { rate = 0, slowMs = null } = points.at(-1) ?? {};
  const slow = slowMs === null ? 'none to measure' : `99 % within ${slowMs} ms`;
  return (
    <section aria-labelledby="requests">
      <h2 id="requests">Requests</h2>
      <p class="legend">
        <span class="rate">{rate.toLocaleString()} a second</span> <span class="slow">{slow}</span>
      </p>
      <div ref={place} role="img" aria-label={`The last two minutes; now ${rate} requests a second, ${slow}`} />
    </section>
  );
}

interface Point {
  readonly second: number;
  readonly rate: number;
  /** The 99th percentile of the latency. */
  readonly slowMs: number | null;
}

/** Computes the rate and latency between consecutive updates. */
function pointsOf(updates: readonly StatusUpdate[]): readonly Point[] {
  return updates.slice(1).map(({ status }, index) => {
    const before = updates[index]?.status ?? status;
    const counts = countsOf(status).map((count, bucket) => Math.max(0, count - (countsOf(before)[bucket] ?? 0)));
    const total = counts.reduce((sum, count) => sum + count, 0);
    const seconds = Math.max(0.001, (status.atMs - before.atMs) / 1000);
    let left = Math.ceil(0.99 * total);
    const bucket = counts.findIndex((count) => {
      left -= count;
      return left <= 0;
    });
    const { bucketEndsMs } = status.durations;
    return {
      second: status.atMs / 1000,
      rate: Math.round(total / seconds),
      slowMs: total === 0 ? null : (bucketEndsMs[bucket] ?? bucketEndsMs.at(-1) ?? null),
    };
  });
}

function countsOf({ durations }: ClusterStatus): readonly number[] {
  return durations.counts['propose.ms'] ?? [];
}

function optionsOf(element: HTMLElement): uPlot.Options {
  // A canvas cannot use CSS variables, so their computed values are looked up.
  const colour = (name: string): string => {
    element.style.color = `var(${name})`;
    const { color } = getComputedStyle(element);
    element.style.color = '';
    return color;
  };
  const axis = { stroke: colour('--quiet'), grid: { stroke: colour('--line'), width: 1 }, ticks: { show: false } };
  const line = { width: 2, points: { show: false } };
  return {
    width: element.clientWidth,
    height: HEIGHT,
    cursor: { show: false },
    legend: { show: false },
    scales: {
      x: { range: (_, min, max) => [Math.min(min, max - SPAN_MIN), max] },
      rate: { range: (_, _min, max) => [0, Math.max(10, max * 1.1)] },
      ms: { distr: 3, range: [0.1, 20_000] },
    },
    axes: [
      {
        ...axis,
        size: 28,
        incrs: [10, 30, 60, 300, 3600],
        space: 100,
        values: (_, seconds) => seconds.map((at) => new Date(at * 1000).toLocaleTimeString()),
      },
      { ...axis, scale: 'rate', size: 56 },
      { ...axis, scale: 'ms', side: 1, size: 56, grid: { show: false }, values: (_, ms) => ms.map(msText) },
    ],
    series: [
      {},
      { ...line, scale: 'rate', stroke: colour('--rate'), fill: colour('--rate-fill') },
      { ...line, scale: 'ms', stroke: colour('--slow') },
    ],
  };
}

function msText(ms: number | null): string {
  if (ms === null || Math.log10(ms) % 1 !== 0) {
    return '';
  }
  return ms < 1000 ? `${ms} ms` : `${ms / 1000} s`;
}
