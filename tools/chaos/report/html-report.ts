/** Renders the report as a self-contained HTML page. */
import { basename } from 'node:path';
import { escapeText } from '../../../packages/testing/src/linearizability/render/text.ts';
import { FAULTS } from '../nemesis/fault.ts';
import { gapChart } from './gap-chart.ts';
import { count, duration } from './markup.ts';
import type { ChaosResult, NemesisRow } from './result.ts';
import { timelineChart } from './timeline-chart.ts';

/** The style sheet follows the light or dark preference of the system. */
const PAGE_STYLE = `
:root{color-scheme:light dark;--text:#1c2430;--soft:#5c6878;--page:#fff;--line:#e1e5ea;--panel:#f5f7f9;
--ok:#4a86c5;--failed:#e8a33d;--unknown:#8a5fb8;--outage:#d0392b;--fault:#c9d3de;--fault-text:#26303c;--shade:#f0f3f6;
--good:#1d7a46;--bad:#c0271a}
@media (prefers-color-scheme:dark){:root{--text:#e4e9f0;--soft:#9aa7b8;--page:#12161c;--line:#2b333e;--panel:#1a2029;
--ok:#5b97d6;--failed:#e3a549;--unknown:#a583d0;--outage:#e6584a;--fault:#3c4856;--fault-text:#e4e9f0;--shade:#1a2028;
--good:#58c088;--bad:#ff7b6e}}
body{margin:24px auto;padding:0 16px;max-width:1140px;font:15px/1.5 system-ui,"Liberation Sans",sans-serif;color:var(--text);
background:var(--page)}
header{border-left:6px solid var(--good);padding:2px 0 2px 16px}
header.bad{border-color:var(--bad)}
header h1{margin:0;font-size:26px;color:var(--good)}
header.bad h1{color:var(--bad)}
header p{margin:6px 0 0}
h2{margin:32px 0 6px;font-size:18px}
.soft{color:var(--soft);font-weight:normal}
p.soft{margin:4px 0 10px;max-width:900px}
a{color:var(--ok)}
code{font:13px ui-monospace,Menlo,Consolas,"DejaVu Sans Mono",monospace;background:var(--panel);padding:1px 5px;
border-radius:4px;overflow-wrap:anywhere}
.tiles{display:grid;grid-template-columns:repeat(auto-fit,minmax(165px,1fr));gap:12px;margin:22px 0 0}
.tile{background:var(--panel);border-radius:8px;padding:12px 14px}
.tile .name{font-size:13px;color:var(--soft)}
.tile .value{font-size:20px;font-weight:600}
.tile.bad .value{color:var(--bad)}
.tile .soft{font-size:13px}
.picture{overflow-x:auto}
.chart{display:block;font:12px system-ui,"Liberation Sans",sans-serif}
.legend{margin:4px 0 8px;font-size:13px;color:var(--soft)}
.key{display:inline-block;width:12px;height:12px;border-radius:2px;margin:0 5px 0 12px;vertical-align:-1px}
.key:first-child{margin-left:0}
.ok{fill:var(--ok)}.failed{fill:var(--failed)}.unknown{fill:var(--unknown)}.outage{fill:var(--outage)}
.fault{fill:var(--fault)}.shade{fill:var(--shade)}
.key.ok{background:var(--ok)}.key.failed{background:var(--failed)}.key.unknown{background:var(--unknown)}
.key.outage{background:var(--outage)}.key.fault{background:var(--fault)}
.grid{stroke:var(--line);stroke-width:1}
.label{fill:var(--soft)}.end{text-anchor:end}.mid{text-anchor:middle}
.in-fault{fill:var(--fault-text);font-size:11px}
.dot{fill:var(--ok);fill-opacity:.55;stroke:var(--page)}
.median{stroke:var(--text);stroke-width:2}
table{border-collapse:collapse;margin:12px 0;width:100%;font-variant-numeric:tabular-nums}
table.narrow{width:auto;min-width:420px}
th,td{padding:5px 10px;border-bottom:1px solid var(--line);text-align:right}
th:first-child,td:first-child,td.text,tbody th{text-align:left}
thead th{font-size:13px;color:var(--soft);font-weight:600}
tbody th{font-weight:600}
.findings pre{display:inline;white-space:pre-wrap;font:13px ui-monospace,"DejaVu Sans Mono",monospace}
.findings b{color:var(--bad)}
@media (max-width:640px){tbody th .soft{display:none}th,td{padding:5px}table.narrow{min-width:0}}
summary{cursor:pointer;color:var(--soft)}
`;

const HEADLINES: Readonly<Record<ChaosResult['outcome'], string>> = {
  ok: 'All checks passed',
  violation: 'Safety violation',
  liveness: 'The cluster did not recover in time',
  crash: 'A node or the harness crashed',
  undecided: 'Undecided: the checks could not be completed',
  interrupted: 'The run was interrupted',
};

/** Returns a complete HTML page. It links only to files in the same directory. */
export function renderReport(result: ChaosResult): string {
  const { outcome, whole, perSecond, outages, faults, rows } = result;
  const nemeses = rows.flatMap(({ nemesis }) => (nemesis === 'none' ? [] : [nemesis]));
  const title = `Chaos: ${HEADLINES[outcome]}`;
  return `<!doctype html>
<html lang="en">
<head>
<meta charset="utf-8">
<meta name="viewport" content="width=device-width">
<title>${escapeText(title)}</title>
<style>${PAGE_STYLE}</style>
</head>
<body>
<header class="${outcome === 'ok' ? 'good' : 'bad'}">
<h1>${escapeText(HEADLINES[outcome])}</h1>
<p>${escapeText(describeRun(result))}</p>
<p><code>${escapeText(result.command)}</code></p>
</header>
${findings(result)}
${tiles(result)}
<h2>Timeline</h2>
<p class="legend"><span class="key ok"></span>ok <span class="key failed"></span>failed: not applied
<span class="key unknown"></span>unknown: may have been applied <span class="key outage"></span>outage: no success for
${duration(result.outageMs)} or longer <span class="key fault"></span>fault</p>
<div class="picture">${timelineChart({ whole, perSecond, outages, faults, nemeses })}</div>
<h2>Availability</h2>
<p class="soft">Each dot is the outage of one fault: the full length of the longest gap between successful operations
that overlaps the fault or the second after it. The bar runIds the median. If faults of several nemeses overlap, the same
gap counts for each of them.</p>
<div class="picture">${gapChart(rows)}</div>
${nemesisTable(rows)}
${skipped(result)}
${codes(result)}
${replicas(result)}
${faultList(result)}
<p class="soft">Also in this directory: <a href="report.json">report.json</a>, <a href="history.jsonl">history.jsonl</a>, and
the logs of all processes.</p>
<script>document.querySelector('.picture .outage')?.scrollIntoView({block:'nearest',inline:'center'});scrollTo(0,0)</script>
</body>
</html>
`;
}

function describeRun({ args, networkKind, startedAt, machine }: ChaosResult): string {
  const state = args.state === 'disk' ? 'state on disk' : 'state in memory';
  const network = networkKind === 'namespaces' ? 'one network namespace per node' : 'proxies on loopback';
  const { node, cpu, cores, loadAverage } = machine;
  return (
    `${args.nodes} node processes, storage on disk, ${state}, ${network}; ${args.clients} clients; ` +
    `${args.seconds} s of faults. ${startedAt.slice(0, 16).replace('T', ' ')} UTC, Node.js ${node}, ${cores} × ${cpu}, ` +
    `load ${loadAverage.toFixed(1)}.`
  );
}

function findings({ findings: found }: ChaosResult): string {
  if (found.length === 0) {
    return '';
  }
  // Escape each line separately, so that line breaks are preserved.
  const escaped = (text: string): string => text.split('\n').map(escapeText).join('\n');
  const items = found.map(({ outcome, text }) => `<li><b>${outcome}</b> <pre>${escaped(text)}</pre></li>`);
  return `<h2>Findings</h2><ul class="findings">${items.join('')}</ul>`;
}

interface Tile {
  readonly name: string;
  readonly value: string;
  readonly note: string;
  readonly isGood: boolean;
}

function tiles(result: ChaosResult): string {
  const drawn = [checkTile(result), ...countTiles(result), ...finalStateTiles(result)].map(
    ({ name, value, note, isGood }) =>
      `<div class="tile${isGood ? '' : ' bad'}"><div class="name">${name}</div><div class="value">${value}</div>` +
      `<div class="soft">${note}</div></div>`,
  );
  return `<div class="tiles">${drawn.join('')}</div>`;
}

function checkTile({ check }: ChaosResult): Tile {
  if (check === null) {
    return { name: 'History', value: 'not checked', note: '', isGood: false };
  }
  const { verdict, operations, partitions, seconds, violationFile } = check;
  const picture = violationFile === null ? '' : `, <a href="${basename(violationFile)}">timeline</a>`;
  return {
    name: 'History',
    value: verdict,
    note: `${count(operations)} operations, ${count(partitions)} key groups, checked in ${seconds.toFixed(1)} s${picture}`,
    isGood: verdict === 'linearizable' || verdict === 'exclusive',
  };
}

function countTiles({ counts, faulty, rows }: ChaosResult): readonly Tile[] {
  const { ok, failed, unknown } = counts;
  const longest = Math.max(0, ...rows.map(({ gaps }) => gaps?.max ?? 0));
  const under = `in ${duration(faulty.endMs - faulty.startMs)} of faults`;
  return [
    {
      name: 'Operations',
      value: `${count(ok)} ok`,
      note: `${count(failed)} failed, ${count(unknown)} unknown`,
      isGood: true,
    },
    { name: 'Longest outage', value: duration(longest), note: under, isGood: true },
  ];
}

function finalStateTiles({
  acknowledgedWrites,
  replicas: nodes,
  healedAfterMs,
  findings: found,
}: ChaosResult): readonly Tile[] {
  const isBroken = found.some(({ outcome }) => outcome === 'violation');
  const isSame = nodes.length > 0 && new Set(nodes.map(({ digest }) => digest)).size === 1;
  const comparison = isSame ? 'identical' : 'diverged';
  return [
    {
      name: 'Acknowledged writes',
      value: count(acknowledgedWrites),
      note: isBroken ? 'see the findings' : 'each applied once',
      isGood: !isBroken,
    },
    {
      name: 'Final replica state',
      value: nodes.length === 0 ? 'not compared' : comparison,
      note: nodes.length === 0 ? '' : `${nodes.length} nodes, ${count(nodes[0]?.keys ?? 0)} keys`,
      isGood: isSame,
    },
    {
      name: 'Recovery time',
      value: healedAfterMs === null ? 'never' : duration(healedAfterMs),
      note: 'until all nodes are voters and serve reads',
      isGood: healedAfterMs !== null,
    },
  ];
}

function nemesisTable(rows: readonly NemesisRow[]): string {
  const body = rows.map(({ nemesis, intervals, counts, gaps }) => {
    const name = nemesis === 'none' ? 'quiet' : nemesis;
    const title = nemesis === 'none' ? 'between faults' : FAULTS[nemesis].title;
    const gapTexts = gaps === null ? ['', '', ''] : [gaps.p50, gaps.p99, gaps.max].map(duration);
    const numbers = [intervals, counts.ok, counts.failed, counts.unknown].map(count);
    const cells = [...numbers, ...gapTexts].map((cell) => `<td>${cell}</td>`).join('');
    return `<tr><th>${name} <span class="soft">${escapeText(title)}</span></th>${cells}</tr>`;
  });
  return `<table><thead><tr><th rowspan="2">nemesis</th><th rowspan="2">faults</th><th colspan="3">operations</th>
<th colspan="3">outage</th></tr>
<tr><th>ok</th><th>failed</th><th>unknown</th><th>p50</th><th>p99</th><th>max</th></tr></thead>
<tbody>${body.join('')}</tbody></table>`;
}

function skipped({ skipped: left }: ChaosResult): string {
  if (left.length === 0) {
    return '';
  }
  const items = left.map(({ nemesis, reason }) => `<li><b>${nemesis}</b>: ${escapeText(reason)}</li>`);
  return `<h2>Not tested</h2><ul>${items.join('')}</ul>`;
}

function codes({ codes: rows, proxyCounts }: ChaosResult): string {
  const proxies =
    proxyCounts === null
      ? ''
      : `<p class="soft">Proxies between the nodes: ${count(proxyCounts.connections)} connections, ${count(proxyCounts.stalls)} stalls, ${count(proxyCounts.resets)} resets.</p>`;
  if (rows.length === 0) {
    return proxies;
  }
  const body = rows.map(
    ({ code, failed, unknown }) =>
      `<tr><th><code>${escapeText(code)}</code></th><td>${count(failed)}</td><td>${count(unknown)}</td></tr>`,
  );
  return `<h2>Client errors</h2><table class="narrow"><thead><tr><th>code</th><th>failed</th><th>unknown</th></tr></thead>
<tbody>${body.join('')}</tbody></table>${proxies}`;
}

function replicas({ replicas: nodes }: ChaosResult): string {
  if (nodes.length === 0) {
    return '';
  }
  const body = nodes.map(
    ({ nodeId, appliedIndex, keys, digest }) =>
      `<tr><th>node ${nodeId}</th><td>${count(appliedIndex)}</td><td>${count(keys)}</td><td><code>${escapeText(digest)}</code></td></tr>`,
  );
  return `<h2>Final replica state</h2><table class="narrow"><thead><tr><th>node</th><th>applied index</th><th>keys</th><th>state digest</th></tr></thead>
<tbody>${body.join('')}</tbody></table>`;
}

function faultList({ faults }: ChaosResult): string {
  const items = faults.map(({ startMs, endMs, nemesis, what }) => {
    const when = `${(startMs / 1000).toFixed(1)} s, for ${duration(endMs - startMs)}`;
    return `<tr><td>${when}</td><th>${nemesis}</th><td class="text">${escapeText(what)}</td></tr>`;
  });
  return `<h2>${faults.length} faults</h2><details><summary>Show all faults</summary><table><tbody>${items.join('')}</tbody></table></details>`;
}
