/** Tests of the text, HTML and SVG renderings of a violation. */
import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { checkLinearizability } from '../../src/linearizability/check-linearizability.ts';
import type { ShownViolation } from '../../src/linearizability/check-result.ts';
import type { Model } from '../../src/linearizability/model.ts';
import { counterModel } from '../../src/linearizability/models/counter.ts';
import { casRegisterModel, registerModel } from '../../src/linearizability/models/register.ts';
import type { Operation } from '../../src/linearizability/operation.ts';
import { formatViolation, renderTimeline } from '../../src/linearizability/render/timeline.ts';
import { renderTimelineSvg } from '../../src/linearizability/render/timeline-svg.ts';
import { call, done, unknown } from './operations.ts';

function violationOf<Input, Output, State>(
  operations: readonly Operation<Input, Output>[],
  model: Model<Input, Output, State>,
): ShownViolation<Input, Output> {
  const result = checkLinearizability(operations, model);
  assert.equal(result.verdict, 'violation');
  return result.violation;
}

const read = { type: 'read' as const };
const write = (value: number | string) => ({ type: 'write' as const, value });

const staleRead = violationOf(
  [
    done(call('client 1', write(1)), null, [0, 5]),
    done(call('client 2', { type: 'cas' as const, from: 1, to: 2 }), true, [6, 12]),
    unknown(call('client 4', write(9)), 7),
    done(call('client 3', read), 1, [13.5, 15]),
  ],
  casRegisterModel(),
);

describe('formatViolation', () => {
  test('names the stuck operation, its process and times, and the operations that it conflicts with', () => {
    assert.equal(
      formatViolation(staleRead),
      "the whole history, 4 operations: 'read → 1' (client 3, from 13.5 to 15) conflicts with " +
        "'cas 1 to 2 → done' (client 2, from 6 to 12)",
    );
  });
});

describe('renderTimeline', () => {
  const textOf = (html: string): string => {
    const text = html
      .replaceAll(/<(style|title|script)>.*?<[/](style|title|script)>|<[^>]*>/gs, '')
      .replaceAll('&#39;', "'");
    return text.replaceAll(/\s+/g, ' ');
  };
  const page = renderTimeline(staleRead, { title: 'Stale <read>', timeUnit: 'ms' });

  test('describes the real-time order of the conflicting operations', () => {
    const text = textOf(page);
    assert.match(text, /The 2 results in red and blue contradict each other\. No outcome of the other 2 operations/);
    assert.match(text, /read → 1 was called 1\.5 ms after cas 1 to 2 → done had returned\./);
  });

  test('lists the longest valid order with times and states, and the stuck operations', () => {
    const text = textOf(page);
    assert.match(text, /The initial state is null/);
    assert.match(text, /cas 1 to 2 → done by client 2, 6 to 12: the state is then 2/);
    assert.match(text, /The final state is 2\. No position in this order is valid for: ?read → 1 by client 3/);
  });

  test('is self-contained and escapes text', () => {
    assert.match(page, /<h1>Stale &lt;read&gt;<\/h1>/);
    assert.doesNotMatch(page.replaceAll('http://www.w3.org/2000/svg', ''), /https?:|src=|href=/);
  });

  test('points out concurrent operations', () => {
    const add = { type: 'add' as const, amount: 1 };
    const lost = violationOf([done(call('A', add), 1, [0, 5]), done(call('B', add), 1, [1, 6])], counterModel());
    const text = textOf(renderTimeline(lost));
    assert.match(text, /add 1 → 1 and add 1 → 1 were concurrent, so either could have taken effect first/);
  });

  test('shows the end of a conflict that is too large for a page, and notes the omission', () => {
    const adds = Array.from({ length: 30 }, (_, n) =>
      done(call(`p${n % 4}`, { type: 'add' as const, amount: 1 }), null, [n, n + 0.5] as const),
    );
    const violation = violationOf([...adds, done(call('r', { type: 'get' as const }), 29, [40, 41])], counterModel());
    assert.equal(violation.conflict, 31);
    assert.ok(violation.operations.length <= 10);
    assert.match(
      textOf(renderTimeline(violation)),
      /The 31 results in red and blue contradict each other\. The last 9 of/,
    );
  });
});

describe('renderTimelineSvg', () => {
  test('draws a lane per process, a cross per stuck operation, a number per step, and a labelled axis', () => {
    const svg = renderTimelineSvg(staleRead, { timeUnit: 'ms' });
    assert.equal(
      svg.match(/class="lane"/g)?.length,
      new Set(staleRead.operations.map((o) => o.operation.process)).size,
    );
    assert.equal(svg.match(/class="cross"/g)?.length, 1);
    assert.equal(svg.match(/class="point"/g)?.length, staleRead.steps.length);
    assert.match(svg, /call and return times in ms; times with \+ are relative to the first/);
  });

  test('does not overlap the labels in a lane', () => {
    const long = (n: number): string => `a value that is long, number ${n}, and goes on and on and on`;
    const operations = Array.from({ length: 12 }, (_, n) =>
      done(call(`p${n % 3}`, write(long(n))), null, [n, n + 0.5] as const),
    );
    const violation = violationOf([...operations, done(call('p0', read), long(3), [20, 21])], registerModel());
    const svg = renderTimelineSvg(violation);
    const labels = [...svg.matchAll(/class="label" x="([\d.]+)" y="([\d.]+)">([^<]*)</g)].map(([, x, y, text]) => {
      return { x: Number(x), y: Number(y), text: text ?? '' };
    });
    assert.ok(labels.length >= 3);
    for (const { x, y, text } of labels) {
      const next = Math.min(...labels.filter((other) => other.y === y && other.x > x).map((other) => other.x));
      // An entity is displayed as one character.
      assert.ok(x + text.replaceAll(/&\w+;|&#\d+;/g, '.').length * 7.3 <= next, text);
    }
  });
});
