/**
 * Checks that every scenario in `scenarios/ids.json` has a test. A test covers a scenario by including its ID, such as
 * `E-01`, in the title; a script may include it anywhere. Scenarios without a test must be listed in
 * `scenarios/open.json` with a reason, and must be removed from that list once they have one.
 */
import ts from 'typescript';

/** A scenario that has no test yet. */
export interface OpenScenario {
  readonly id: string;
  readonly why: string;
}

export interface CoverageInput {
  /** The description of each scenario, by ID. */
  readonly scenarios: ReadonlyMap<string, string>;
  readonly open: readonly OpenScenario[];
  /** The test files that mention each ID. */
  readonly mentions: ReadonlyMap<string, readonly string[]>;
}

/** If `problems` is empty, the open list contains exactly the uncovered scenarios. */
export interface CoverageReport {
  readonly uncoveredIds: readonly string[];
  readonly problems: readonly string[];
}

const idPattern = /\b[EPRCALMGQSYFTXDNKI]-\d\d\b/g;

/** Returns the IDs in the string literals of a TypeScript file, or anywhere in any other file. */
export function findScenarioIds(path: string, text: string): ReadonlySet<string> {
  const ids = new Set<string>();
  const collect = (part: string): void => {
    for (const [id] of part.matchAll(idPattern)) {
      ids.add(id);
    }
  };
  if (!path.endsWith('.ts')) {
    collect(text);
    return ids;
  }
  const visit = (node: ts.Node): void => {
    if (ts.isStringLiteralLike(node) || ts.isTemplateHead(node) || ts.isTemplateMiddleOrTemplateTail(node)) {
      collect(node.text);
    }
    ts.forEachChild(node, visit);
  };
  visit(ts.createSourceFile(path, text, ts.ScriptTarget.Latest, false));
  return ids;
}

/** Reports every mismatch between the catalog, the open list and the tests. */
export function compareCoverage({ scenarios, open, mentions }: CoverageInput): CoverageReport {
  const openIds = new Set(open.map(({ id }) => id));
  const problems: string[] = [];
  for (const [id, description] of scenarios) {
    if (description.trim() === '') {
      problems.push(`${id} has no description`);
    }
    const files = mentions.get(id) ?? [];
    if (files.length === 0 && !openIds.has(id)) {
      problems.push(`${id} has no test and is not listed as open: ${description}`);
    }
    if (files.length > 0 && openIds.has(id)) {
      problems.push(`${id} is listed as open but has a test in ${files.join(', ')}; remove it from open.json`);
    }
  }
  for (const [id, files] of mentions) {
    if (!scenarios.has(id)) {
      problems.push(`${id} is mentioned in ${files.join(', ')} but is not in the catalog`);
    }
  }
  for (const { id, why } of open) {
    if (!scenarios.has(id) || why.trim() === '') {
      problems.push(`${id} is listed as open, but is not in the catalog or has no reason`);
    }
  }
  if (openIds.size !== open.length) {
    problems.push('an ID is listed as open twice');
  }
  return { uncoveredIds: [...scenarios.keys()].filter((id) => !mentions.has(id)), problems };
}
