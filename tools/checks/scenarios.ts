/** `npm run check -- scenarios`: fails if a scenario has no test, unless it is listed as open. */
import { globSync, readFileSync } from 'node:fs';
import { compareCoverage, findScenarioIds } from './lint/scenario-coverage.ts';
import areas from './scenarios/ids.json' with { type: 'json' };
import open from './scenarios/open.json' with { type: 'json' };

// tools/test/checks is excluded, because the tests of this check use IDs only as sample data.
const paths = globSync(
  [
    '{packages/*/,}test/**/*.test.ts',
    'tools/test/**/*.test.ts',
    'packages/consensus/test/core/scripts/**/*.*',
    'packages/testing/src/**/*.ts',
  ],
  {
    exclude: ['tools/test/checks/**'],
  },
);

const mentions = new Map<string, string[]>();
for (const path of paths.sort()) {
  for (const id of findScenarioIds(path, readFileSync(path, 'utf8'))) {
    mentions.set(id, [...(mentions.get(id) ?? []), path]);
  }
}

const scenarios = new Map(Object.values(areas).flatMap((area) => Object.entries(area)));
const { uncoveredIds, problems } = compareCoverage({ scenarios, open, mentions });
for (const [area, descriptions] of Object.entries(areas)) {
  const areaIds = Object.keys(descriptions);
  const missing = areaIds.filter((id) => uncoveredIds.includes(id));
  if (missing.length > 0) {
    console.log(`${area}: ${areaIds.length - missing.length} of ${areaIds.length} covered; open: ${missing.join(' ')}`);
  }
}
console.log(`${scenarios.size - uncoveredIds.length} of ${scenarios.size} scenarios have a test`);
for (const problem of problems) {
  console.error(problem);
}
process.exitCode = problems.length === 0 ? 0 : 1;
