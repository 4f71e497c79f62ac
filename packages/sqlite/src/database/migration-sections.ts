/** The comments with which migration tools mark the SQL that reverts a migration. */

import { commentsOf } from '../sql/sql-text.ts';

/** The parts of a migration that are not in a down section, or the marker that makes them uncertain. */
export type Sections =
  | { readonly type: 'clear'; readonly up: readonly string[] }
  | { readonly type: 'unclear'; readonly marker: string; readonly textBefore: string };

/** The comment that begins a section, for goose, dbmate and sql-migrate. */
const SECTION = /^--\s*(?:\+goose\s+|migrate:|\+migrate\s+)(up|down)\b/i;

const DOWN = '(?:downs?|downgrade|undo|roll ?back|revert)';
const LABEL = '(?:migrations?|migrate|goose|dbmate|sql|script|section|statements?|step|begin|start|\\d+)';
/**
 * No list of other tools' markers is complete, so they are recognized by their form. A sentence that mentions one of
 * the words, such as `-- round down` or `-- undo the last import`, has none of these forms.
 */
const UNKNOWN_MARKERS: readonly RegExp[] = [
  // A heading: `-- Down:`, `-- down.sql --`, `-- //@UNDO`, `-- == BEGIN ROLLBACK SCRIPT ==`.
  `^\\W*(?:${LABEL}[\\W_]+)*${DOWN}(?:[\\W_]+(?:${LABEL}|${DOWN}))*\\W*$`,
  // A heading with a description: `-- Down: drops the table`.
  `^\\W*down(?: ${LABEL})?(?: ?[:(]| -)`,
  // A directive: `-- +micrate Down`, `-- tool:down`, `-- name: down`.
  `^\\W*(?:[+@!][\\w-]+\\s+|[\\w-]+:)${DOWN}\\b`,
  `^\\W*(?:name|direction): ${DOWN}\\W*$`,
  // The marker of tern, and goose's substitution of variables.
  '^\\W*(?:create above / drop below|goose envsub on)\\W*$',
].map((source) => new RegExp(source, 'i'));

/** Finds the sections of a migration. A marker within a string does not count. */
export function sectionsOf(text: string): Sections {
  const markers: { readonly isUp: boolean; readonly comment: string; readonly start: number }[] = [];
  const unclear = (comment: string, start: number): Sections => ({
    type: 'unclear',
    marker: comment.trim(),
    textBefore: text.slice(0, start).trimEnd(),
  });
  for (const { text: comment, start } of commentsOf(text)) {
    const direction = SECTION.exec(comment)?.[1];
    if (direction !== undefined) {
      markers.push({ isUp: direction.toLowerCase() === 'up', comment, start });
    } else if (markers.at(-1)?.isUp !== false && isUnknownMarker(comment) && beginsLine(text, start)) {
      return unclear(comment, start);
    }
  }
  const [first] = markers;
  if (first !== undefined && !markers.some(({ isUp }) => isUp)) {
    return unclear(first.comment, first.start);
  }
  const up = [{ isUp: true, start: 0 }, ...markers].flatMap(({ isUp, start }, index) =>
    isUp ? [text.slice(start, markers[index]?.start)] : [],
  );
  return { type: 'clear', up };
}

function isUnknownMarker(comment: string): boolean {
  return UNKNOWN_MARKERS.some((pattern) => pattern.test(comment));
}

function beginsLine(text: string, offset: number): boolean {
  return text.slice(text.lastIndexOf('\n', offset) + 1, offset).trim() === '';
}
