/** A dot plot of the longest gap between successful operations during each fault, with one row per nemesis. */
import { pixels } from '../../../packages/testing/src/linearizability/render/text.ts';
import { duration, roundTicks } from './markup.ts';
import type { NemesisRow } from './result.ts';

const WIDTH = 1140;
const LEFT = 96;
const RIGHT = 34;
const ROW_HEIGHT = 26;
const TOP = 6;
const AXIS_HEIGHT = 34;

/** Returns an `<svg>` element. Its colours come from the page's CSS classes. */
export function gapChart(rows: readonly NemesisRow[]): string {
  const longest = Math.max(1, ...rows.flatMap(({ gapsMs }) => gapsMs));
  const ticks = roundTicks(longest, 10);
  const end = ticks.at(-1) ?? longest;
  const x = (ms: number): number => LEFT + (ms / end) * (WIDTH - LEFT - RIGHT);
  const bottom = TOP + rows.length * ROW_HEIGHT;
  const height = bottom + AXIS_HEIGHT;
  const axis = ticks.map(
    (tick) =>
      `<line class="grid" x1="${pixels(x(tick))}" x2="${pixels(x(tick))}" y1="${TOP}" y2="${bottom}"/>` +
      `<text class="label mid" x="${pixels(x(tick))}" y="${bottom + 16}">${tick === 0 ? 0 : duration(tick)}</text>`,
  );
  const drawn = rows.map(({ nemesis, gapsMs, gaps }, row) => {
    const y = TOP + (row + 0.5) * ROW_HEIGHT;
    const dots = gapsMs.map(
      (ms) =>
        `<circle class="dot" cx="${pixels(x(ms))}" cy="${pixels(y)}" r="4"><title>${duration(ms)}</title></circle>`,
    );
    const median =
      gaps === null
        ? ''
        : `<line class="median" x1="${pixels(x(gaps.p50))}" x2="${pixels(x(gaps.p50))}" y1="${pixels(y - 9)}" y2="${pixels(y + 9)}"/>`;
    const name = nemesis === 'none' ? 'quiet' : nemesis;
    return `<text class="label end" x="${LEFT - 6}" y="${pixels(y + 4)}">${name}</text>${dots.join('')}${median}`;
  });
  return [
    `<svg class="chart" role="img" width="${WIDTH}" height="${height}" viewBox="0 0 ${WIDTH} ${height}">`,
    '<title>Longest outage during each fault</title>',
    ...axis,
    ...drawn,
    '</svg>',
  ].join('\n');
}
