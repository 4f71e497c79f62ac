/** The cluster's write rate and latency over the last ten minutes. */
import { useEffect, useRef } from 'preact/hooks';
import uPlot from 'uplot';
import 'uplot/dist/uPlot.min.css';
import type { ActivitySample } from 'zlayer-consensus/operations';
import { formatCount, formatRate, formatTime } from './format.ts';

const HEIGHT_PX = 200;

/** The time span of the charts grows with the available data, between these limits. */
const SPAN_MIN_SECONDS = 60;
const SPAN_MAX_SECONDS = 600;

interface ChartsProps {
  readonly samples: readonly ActivitySample[];
  /** The current time by the clock that the samples use. */
  readonly nowMs: number;
  readonly isCurrent: boolean;
}

export function Charts({ samples, nowMs, isCurrent }: ChartsProps) {
  const last = samples.at(-1);
  // An idle cluster records no samples, so its last sample still applies.
  const isIdle = last?.entriesPerSecond === 0 && last.latencyP99Ms === null;
  const points = asSteps(inTimeOrder(isIdle ? [...samples, { ...last, atMs: nowMs }] : samples));
  const seconds = points.map(({ atMs }) => atMs / 1000);
  const latencyMs = last?.latencyP99Ms ?? null;
  const rate = `${formatRate(last?.entriesPerSecond ?? 0)} per second`;
  const latency = latencyMs === null ? 'no writes' : `99% within ${formatCount(latencyMs)} ms`;
  const currentOr = (figure: string): string => {
    if (!isCurrent) {
      return 'outdated';
    }
    return last === undefined ? 'not measured yet' : figure;
  };
  return (
    <div class="charts">
      <Chart
        title="Write rate"
        current={currentOr(rate)}
        axis="Entries per second"
        colour="--accent"
        data={[seconds, points.map(({ entriesPerSecond }) => entriesPerSecond)]}
      />
      <Chart
        title="Write latency"
        current={currentOr(latency)}
        axis="99th percentile (ms)"
        colour="--latency"
        data={[seconds, points.map(({ latencyP99Ms }) => latencyP99Ms)]}
      />
    </div>
  );
}

/**
 * Makes the times increase, as a chart requires. If the wall clock was set back, the older of the overlapping samples
 * are dropped.
 */
function inTimeOrder(samples: readonly ActivitySample[]): readonly ActivitySample[] {
  const kept: ActivitySample[] = [];
  for (const sample of samples.toReversed()) {
    if (sample.atMs < (kept.at(-1)?.atMs ?? Number.POSITIVE_INFINITY)) {
      kept.push(sample);
    }
  }
  return kept.reverse();
}

/** Draws each sample across the interval before it, so that a sample without neighbours is visible too. */
function asSteps(samples: readonly ActivitySample[]): readonly ActivitySample[] {
  return samples.flatMap((sample, index) => {
    const previous = samples[index - 1];
    return previous === undefined ? [sample] : [{ ...sample, atMs: previous.atMs + 0.5 }, sample];
  });
}

interface ChartProps {
  readonly title: string;
  readonly current: string;
  /** The title of the vertical axis. */
  readonly axis: string;
  /** The name of a CSS variable. */
  readonly colour: string;
  readonly data: uPlot.AlignedData;
}

function Chart(props: ChartProps) {
  const place = useRef<HTMLDivElement>(null);
  const chart = useRef<uPlot | null>(null);
  const latest = useRef(props);
  latest.current = props;
  useEffect(() => {
    const element = place.current;
    if (element === null) {
      return undefined;
    }
    const draw = (): void => {
      chart.current?.destroy();
      chart.current = new uPlot(optionsOf(element, latest.current), latest.current.data, element);
    };
    draw();
    const scheme = matchMedia('(prefers-color-scheme: dark)');
    scheme.addEventListener('change', draw);
    const observer = new ResizeObserver(() =>
      chart.current?.setSize({ width: element.clientWidth, height: HEIGHT_PX }),
    );
    observer.observe(element);
    return () => {
      scheme.removeEventListener('change', draw);
      observer.disconnect();
      chart.current?.destroy();
    };
  }, []);
  useEffect(() => chart.current?.setData(latest.current.data));
  const { title, current, axis } = props;
  return (
    <section>
      <div class="bar">
        <h2>{title}</h2>
        <p class="quiet">{current}</p>
      </div>
      <div ref={place} class="plot" role="img" aria-label={`${axis} over time; now ${current}`} />
    </section>
  );
}

/** Returns the time at which a chart begins, given the times of its first and last samples. */
function startOfSpan(firstSeconds: number, lastSeconds: number): number {
  const earliest = lastSeconds - SPAN_MAX_SECONDS;
  const latest = lastSeconds - SPAN_MIN_SECONDS;
  return Math.max(earliest, Math.min(firstSeconds, latest));
}

function optionsOf(element: HTMLElement, { axis: label, colour }: ChartProps): uPlot.Options {
  // A canvas cannot use CSS variables, so their computed values are looked up.
  const resolve = (name: string): string => {
    element.style.color = `var(${name})`;
    const { color } = getComputedStyle(element);
    element.style.color = '';
    return color;
  };
  const font = `12px ${getComputedStyle(element).fontFamily}`;
  const grid = { stroke: resolve('--line'), width: 1 };
  const axis = { stroke: resolve('--quiet'), font, labelFont: font, labelSize: 18, grid, ticks: { show: false } };
  const compact = new Intl.NumberFormat('en', { notation: 'compact', maximumSignificantDigits: 3 });
  return {
    width: element.clientWidth,
    height: HEIGHT_PX,
    padding: [12, 26, 0, 0],
    cursor: { show: false },
    legend: { show: false },
    scales: {
      x: { range: (_, min, max) => [startOfSpan(min, max), max] },
      y: { range: (_, _min, max) => [0, Math.max(1, 1.1 * max)] },
    },
    axes: [
      {
        ...axis,
        label: 'Local time',
        size: 24,
        incrs: [15, 30, 60, 120, 300, 600],
        space: 80,
        values: (_, seconds) => seconds.map((at) => formatTime(at * 1000)),
      },
      { ...axis, label, size: 42, values: (_, values) => values.map((value) => compact.format(value)) },
    ],
    series: [
      {},
      {
        width: 2,
        stroke: resolve(colour),
        fill: resolve(`${colour}-soft`),
        points: { show: false },
      },
    ],
  };
}
