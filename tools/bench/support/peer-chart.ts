/** Presents the results of the scenario `peers`. The loads are fixed, so that charts of different runs are comparable. */

/** The part of the benchmark's JSON file that the chart needs. */
export interface PeerResults {
  readonly machine: { readonly cores: number; readonly commit: string | null };
  readonly settings: { readonly repeats: number };
  readonly scenarios: readonly { readonly figures: readonly { readonly name: string; readonly median: number }[] }[];
}

const SYSTEMS = [
  { name: 'ours', label: 'zlayer-consensus', color: '#0969da' },
  { name: 'hashicorp', label: 'hashicorp/raft', color: '#8c959f' },
  { name: 'etcd 3.7', label: 'etcd 3.7', color: '#d4a72c' },
] as const;

const LOADS = [
  { name: 'write 256 B, 1', label: 'writes, 1 in flight' },
  { name: 'write 256 B, 16', label: 'writes, 16 in flight' },
  { name: 'write 256 B, 256', label: 'writes, 256 in flight' },
  { name: 'write 64 KiB, 16', label: '64 KiB writes, 16 in flight' },
  { name: 'read, 1', label: 'reads, 1 in flight' },
  { name: 'read, 16', label: 'reads, 16 in flight' },
  { name: 'read, 256', label: 'reads, 256 in flight' },
] as const;

const FOOTNOTE = '* These reads of hashicorp/raft are not linearizable.';

/** In pixels. */
const LAYOUT = { width: 720, margin: 16, top: 60, barLeft: 196, barWidth: 440, barHeight: 14, loadHeight: 56 };

/**
 * Returns an SVG bar chart. Each load has its own scale, which begins at zero.
 * @throws Error if the results lack a system or a load
 */
export function drawChart(results: PeerResults): string {
  const { width, margin, top, barLeft, barWidth, barHeight, loadHeight } = LAYOUT;
  const { machine, settings } = results;
  const height = top + LOADS.length * loadHeight + margin;
  const title = `Operations per second: three durable processes on ${machine.cores} cores, medians of ${settings.repeats} rounds`;
  const legend = SYSTEMS.flatMap(({ label, color }, index) => {
    const x = barLeft + index * (barWidth / SYSTEMS.length);
    return [bar(x, 34, barHeight, color), text(x + barHeight + 6, 45, label)];
  });
  const bars = LOADS.flatMap((load, row) => {
    const y = top + row * loadHeight;
    const largest = Math.max(...SYSTEMS.map((system) => medianOf(results, load, system)));
    const ofSystems = SYSTEMS.flatMap((system, index) => {
      const median = medianOf(results, load, system);
      const length = Math.round((barWidth * median) / largest);
      const barY = y + index * barHeight;
      const label = formatCell(results, load, system);
      return [bar(barLeft, barY, length, system.color), text(barLeft + length + 6, barY + 11, label)];
    });
    return [text(margin, y + barHeight + 11, load.label), ...ofSystems];
  });
  return [
    `<svg xmlns="http://www.w3.org/2000/svg" width="${width}" height="${height}" viewBox="0 0 ${width} ${height}" font-family="sans-serif" font-size="13" fill="#1f2328">`,
    `<title>${title}; commit ${machine.commit ?? 'unknown'}</title>`,
    `<rect width="${width}" height="${height}" rx="6" fill="#fff"/>`,
    text(margin, 22, title),
    ...legend,
    ...bars,
    text(margin, height - 10, FOOTNOTE),
    '</svg>\n',
  ].join('\n');
}

/** Returns the figures of the chart as a Markdown table. */
export function formatMarkdown(results: PeerResults): string {
  const row = (cells: readonly string[]): string => `| ${cells.join(' | ')} |`;
  return [
    row(['operations per second', ...SYSTEMS.map(({ label }) => label)]),
    `|${'---|'.repeat(SYSTEMS.length + 1)}`,
    ...LOADS.map((load) => row([load.label, ...SYSTEMS.map((system) => formatCell(results, load, system))])),
  ].join('\n');
}

function medianOf({ scenarios }: PeerResults, load: (typeof LOADS)[number], system: (typeof SYSTEMS)[number]): number {
  const wanted = `${load.name}: ${system.name}`;
  const figure = scenarios.flatMap(({ figures }) => figures).find(({ name }) => name === wanted);
  if (figure === undefined) {
    throw new Error(`the results have no figure '${wanted}'; run \`npm run bench -- --peers\` with Go installed`);
  }
  return figure.median;
}

/** Formats a rate, with an asterisk if `FOOTNOTE` applies to it. */
function formatCell(results: PeerResults, load: (typeof LOADS)[number], system: (typeof SYSTEMS)[number]): string {
  const rate = medianOf(results, load, system).toLocaleString('en-US', { maximumSignificantDigits: 3 });
  return system.name === 'hashicorp' && load.name.startsWith('read') ? `${rate} *` : rate;
}

function bar(x: number, y: number, length: number, color: string): string {
  return `<rect x="${Math.round(x)}" y="${y}" width="${length}" height="${LAYOUT.barHeight - 2}" fill="${color}"/>`;
}

function text(x: number, y: number, content: string): string {
  return `<text x="${Math.round(x)}" y="${y}">${content}</text>`;
}
