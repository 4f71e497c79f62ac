/** Tells style.css where the continuation of each line of a `text` block begins. */
import type { MarkdownOptions } from 'vitepress';

/** A line continues below its last column, so that a listing with aligned columns stays readable. */
export const WRAPPED_LINES: NonNullable<MarkdownOptions['codeTransformers']>[number] = {
  name: 'wrapped-lines',
  // A drawing made of characters cannot wrap, so it scrolls.
  pre(element) {
    if (this.options.lang === 'text' && this.source.includes('+--')) {
      this.addClassToHast(element, 'drawing');
    }
  },
  line(element, lineNumber) {
    if (this.options.lang !== 'text') {
      return;
    }
    const beforeLastColumn = /^.* {2}(?=\S)/.exec(this.source.split('\n')[lineNumber - 1] ?? '')?.[0];
    if (beforeLastColumn !== undefined) {
      element.properties['style'] = `--last-column: ${beforeLastColumn.length}ch`;
    }
  },
};
