/** Formats the path of a value that can't be encoded, for error messages. */

/** How much of a path is shown. */
const PATH_STEPS_MAX = 12;

/** Fields by name, items by position; a negative step is a key (odd) or a value (even) of a map. */
export function describePath(path: readonly (string | number)[]): string {
  const shown = path.slice(0, PATH_STEPS_MAX).map((step) => {
    if (typeof step === 'string') {
      return `.${step}`;
    }
    if (step >= 0) {
      return `[${step}]`;
    }
    return step % 2 === 0 ? `.values()[${-step / 2 - 1}]` : `.keys()[${(-step - 1) / 2}]`;
  });
  return shown.join('') + (path.length > PATH_STEPS_MAX ? '...' : '');
}
