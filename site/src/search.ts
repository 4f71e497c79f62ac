/**
 * The options of the search, which runs in the browser. VitePress sends the functions there as text, so they cannot
 * refer to anything outside themselves.
 */
import type { DefaultTheme } from 'vitepress';

export const SEARCH: DefaultTheme.LocalSearchOptions = {
  detailedView: true,
  _render(source, env, markdown) {
    const html = markdown.render(source, env);
    if (env.frontmatter?.['search'] === false) {
      return '';
    }
    // The members of an export are indexed as its text, rather than under headings such as "Parameters".
    return env.relativePath.includes('api/')
      ? html.replaceAll(/<h[4-6].*?<\/h[4-6]>/g, (h) => h.replaceAll(/<.*?>/g, ' '))
      : html;
  },
  miniSearch: {
    options: {
      // Drops the filler words of a question, and searches for stems, so that "replace" finds "Replacing". The index,
      // which passes `field`, also keeps the whole word, to match a word that is still being typed.
      processTerm: (term, field) => {
        const word = term.toLowerCase();
        const filler =
          /^(an?|the|how|do|does|i|my|is|are|to|of|in|on|for|what|why|which|can|should|it|and|with|at|from)$/;
        const stem = word.replace(/(?<=\w{2}[^s])s$/, '').replace(/(?<=\w{3})(ing|ed)$|(?<=\w{4})(ion|e)$/, '');
        return filler.test(word) ? null : [...new Set(field === undefined ? [stem] : [stem, word])];
      },
    },
    searchOptions: {
      fuzzy: (term) => (term.length > 5 ? 0.15 : false),
      prefix: (term) => term.length > 2,
      weights: { fuzzy: 0.2, prefix: 0.2 },
      boost: { title: 5, titles: 1.5, text: 2 },
      // Readers search the operations pages under time pressure, and the API reference and the internals last.
      boostDocument: (id: string) => {
        const isSecondary = /^\/(api|internals)\/|^\/(contents|CHANGELOG|CONTRIBUTING)/.test(id);
        return isSecondary ? 0.4 : 1 + 0.5 * Number(id.startsWith('/operations/'));
      },
    },
  },
};
