/** Renders a violation as an HTML page or as one line of text. */
import { checkOptions } from 'zlayer-consensus/toolkit';
import type { ShownOperation, ShownViolation } from '../check-result.ts';
import { durationIn, escapeText, formatTime } from './text.ts';
import { renderTimelineSvg } from './timeline-svg.ts';

/** Options of {@link renderTimeline}. */
export interface TimelineOptions {
  /** The title of the page. Default `Not linearizable`. */
  readonly title?: string;
  /** The unit of the history's times, such as `ms`. By default no unit is shown. */
  readonly timeUnit?: string;
}

/**
 * Renders a violation as a self-contained HTML page with a summary, the timeline and the longest valid order. The page
 * follows the system's light or dark theme and is designed for a width of 1200 pixels.
 */
export function renderTimeline<Input, Output>(
  violation: ShownViolation<Input, Output>,
  options: TimelineOptions = {},
): string {
  checkOptions('renderTimeline', options, { title: true, timeUnit: true });
  const { title = 'Not linearizable', timeUnit = '' } = options;
  return `<!doctype html>
<html lang="en">
<head>
<meta charset="utf-8">
<meta name="viewport" content="width=device-width">
<title>${escapeText(title)}</title>
<style>${STYLE}</style>
</head>
<body>
<h1>${escapeText(title)}</h1>
<p class="where">Model: ${escapeText(violation.model)}. Partition: ${escapeText(violation.partition)}.</p>
${describeConflict(violation)}
${describeTimes(violation, timeUnit)}
<div class="picture">${renderTimelineSvg(violation, { timeUnit })}</div>
${LEGEND}
${describeOrder(violation)}
<script>${SHOW_CONFLICT}</script>
</body>
</html>
`;
}

function describeConflict(violation: ShownViolation<unknown, unknown>): string {
  const { operations, conflict, total, isMinimal, partition } = violation;
  const others = total - conflict;
  if (!isMinimal) {
    const note = 'No smaller example was found within the limits; the timeline shows where the search got stuck.';
    return `<p>${conflict.toLocaleString('en')} operations of ${escapeText(partition)} have no valid order. ${note}</p>`;
  }
  const claim = claimOf(violation);
  const shown = operations.filter(({ role }) => role === 'placed' || role === 'stuck').length;
  const hidden = shown < conflict ? ` The last ${shown} of them are shown.` : '';
  if (others === 0) {
    return `<p>${claim}.${hidden}</p>`;
  }
  const rest = others === 1 ? 'operation' : `${others.toLocaleString('en')} operations`;
  const regardless = `No outcome of the other ${rest} of ${partition} could explain ${conflict === 1 ? 'it' : 'them'}.`;
  const isGrey = operations.some(({ role }) => role === 'context' || role === 'assumed');
  const context = isGrey ? ' Grey operations are shown for context.' : '';
  return `<p>${escapeText(`${claim}.${hidden} ${regardless}${context}`)}</p>`;
}

function claimOf({ operations, conflict }: ShownViolation<unknown, unknown>): string {
  if (conflict === 1) {
    return 'The result in red is impossible';
  }
  const isBlue = operations.some(({ role }) => role === 'placed');
  return `The ${conflict} results in ${isBlue ? 'red and blue' : 'red'} contradict each other`;
}

/**
 * The maximum number of pairs of operations that `describeTimes` describes. With more, the timeline is easier to read
 * than a sentence for each pair.
 */
const RELATIONS_MAX = 4;

/**
 * Describes how the conflicting operations are ordered in real time. Each operation that cannot be linearized (`stuck`)
 * is compared with each operation that could be linearized (`placed`).
 */
function describeTimes({ operations }: ShownViolation<unknown, unknown>, timeUnit: string): string {
  const stuck = operations.filter(({ role }) => role === 'stuck');
  const placed = operations.filter(({ role }) => role === 'placed');
  const relations = stuck.flatMap((red) => placed.map((blue) => relationOf(red, blue, timeUnit)));
  if (relations.length > RELATIONS_MAX) {
    return '';
  }
  return `<ul>${relations.map((relation) => `<li>${relation}</li>`).join('')}</ul>`;
}

function relationOf(
  { operation: red, label }: ShownOperation<unknown, unknown>,
  blue: ShownOperation<unknown, unknown>,
  timeUnit: string,
): string {
  const redEnd = red.type === 'unknown' ? Number.POSITIVE_INFINITY : red.returnAt;
  const blueEnd = blue.operation.type === 'unknown' ? Number.POSITIVE_INFINITY : blue.operation.returnAt;
  const distance = (duration: number): string => escapeText(durationIn(timeUnit, duration));
  const one = `<span class="stuck">${code(label)}</span>`;
  const other = `<span class="placed">${code(blue.label)}</span>`;
  if (blueEnd < red.callAt) {
    return `${one} was called ${distance(red.callAt - blueEnd)} after ${other} had returned.`;
  }
  if (redEnd < blue.operation.callAt) {
    return `${one} had returned ${distance(blue.operation.callAt - redEnd)} before ${other} was called.`;
  }
  return `${one} and ${other} were concurrent, so either could have taken effect first.`;
}

function describeOrder({ steps, operations, initialState, finalState }: ShownViolation<unknown, unknown>): string {
  const items = steps.map(({ operation, state, hiddenBefore }) => {
    const before = hiddenBefore === 0 ? '' : ` <span class="soft">(after ${hiddenBefore} more)</span>`;
    return `<li>${describeOperation(operations[operation])}${before}: the state is then ${code(state)}</li>`;
  });
  const stuck = operations.filter(({ role }) => role === 'stuck');
  return [
    '<h2>Longest valid order</h2>',
    `<p>The initial state is ${code(initialState)}.</p><ol>${items.join('')}</ol>`,
    `<p>The final state is ${code(finalState)}. No position in this order is valid for:</p>`,
    `<ul class="stuck">${stuck.map((operation) => `<li>${describeOperation(operation)}</li>`).join('')}</ul>`,
  ].join('\n');
}

function describeOperation(shown: ShownOperation<unknown, unknown> | undefined): string {
  if (shown === undefined) {
    return '';
  }
  const { operation, label } = shown;
  const { type, process, callAt } = operation;
  const end = type === 'unknown' ? ', outcome unknown' : ` to ${formatTime(operation.returnAt)}`;
  const who = `by ${process}, ${formatTime(callAt)}${end}`;
  return `${code(label)} <span class="soft">${escapeText(who)}</span>`;
}

function code(text: string): string {
  return `<code>${escapeText(text)}</code>`;
}

const LEGEND = `<p class="soft">Each bar runs from a call to its return, and fades if the outcome is unknown. A numbered
dot is the operation's position in the longest valid order, and the top track shows the state from that point on. A red
bar with a cross has no valid position. Grey bars are not part of the conflict. +9 above the track means that nine
operations before that point are omitted. Distances are not to scale; the times are shown below the lanes.</p>`;

/**
 * The page's script. It scrolls to the conflict at the end of the timeline, which may be out of view on a narrow
 * screen.
 */
const SHOW_CONFLICT = `for(const e of document.querySelectorAll('.picture .stuck .bar'))e.scrollIntoView({block:'nearest',inline:'center'});
scrollTo(0,0)`;

const STYLE = `
:root{color-scheme:light dark}
body{margin:24px auto;padding:0 10px;max-width:1180px;font:15px/1.5 system-ui,"Liberation Sans",sans-serif;color:#1c2430;background:#fff}
h1{margin:0;font-size:24px;color:#c0271a}
h2{margin:24px 0 4px;font-size:17px}
.where,.soft{color:#5c6878}
.where{margin:0 0 12px}
.picture{overflow-x:auto;margin:18px 0}
code{font:13px ui-monospace,Menlo,Consolas,"DejaVu Sans Mono",monospace;background:#f2f4f7;padding:1px 5px;border-radius:4px;overflow-wrap:anywhere}
ol,ul{margin:6px 0;padding-left:28px}
.stuck code{background:#fbd0cc}
.placed code{background:#cfe0f5}
@media (prefers-color-scheme:dark){
body{color:#e4e9f0;background:#12161c}
h1{color:#ff7b6e}
.where,.soft{color:#9aa7b8}
code{background:#1d232c}
.stuck code{background:#6b211b}
.placed code{background:#27466d}
}
`;

/**
 * Describes a violation in one line, for terminals, logs and assertion messages. It names the operations that cannot be
 * linearized and the operations that they conflict with:
 *
 * `key "x", 9 operations: 'read → 1' (client 2, from 13 to 15) conflicts with 'write 2' (client 1, from 6 to 12)`
 */
export function formatViolation<Input, Output>({
  partition,
  operations,
  total,
}: ShownViolation<Input, Output>): string {
  const stuck = operations.filter(({ role }) => role === 'stuck');
  const placed = operations.filter(({ role }) => role === 'placed');
  const problem = placed.length === 0 ? 'cannot be linearized' : `conflicts with ${listOf(placed)}`;
  return `${partition}, ${total} operations: ${listOf(stuck)} ${problem}`;
}

function listOf(operations: readonly ShownOperation<unknown, unknown>[]): string {
  return operations.map(describe).join(', ');
}

function describe({ operation, label }: ShownOperation<unknown, unknown>): string {
  const end = operation.type === 'unknown' ? ', outcome unknown' : ` to ${formatTime(operation.returnAt)}`;
  return `'${label}' (${operation.process}, from ${formatTime(operation.callAt)}${end})`;
}
