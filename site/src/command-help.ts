/** Shows the help of each command on the page of the command lines, and links the names of commands to it. */
import { anchorOf } from '../../test/docs/markdown.ts';

/** The help texts by names such as `zlayer-consensus groups drain`. A command follows its program or parent. */
export type HelpTexts = ReadonlyMap<string, string>;

/** Code blocks, headings and links, none of which can contain a link, or else inline code. */
const INLINE_CODE = /^ *(`{3,}).*?^ *\1|^#[^\n]*|\[[^[\]]*\]\(|`(?<code>[^`]+)`/gms;
const TABLE = /^(?:\|.*\|\n)+/gm;

/** Returns a section for each help text, which ends with links to the commands below it. */
export function helpSections(helps: HelpTexts): string {
  const sections = [...helps].flatMap(([name, text]) => {
    // Each description gets one line below its flag, which the page wraps. Two columns would be too wide.
    const stacked = text.replaceAll(/\n {12,}/g, ' ').replaceAll(/^( {2}\S.*?) {2,}/gm, '$1\n      ');
    const links = [...helps.keys()]
      .filter((other) => other.replace(/ \S+$/, '') === name && other !== name)
      .map((child) => linkTo(child, child.slice(name.length + 1)));
    return [
      `${name.includes(' ') ? '###' : '##'} ${headingOf(name)}`,
      `\`\`\`text\n${stacked.trimEnd()}\n\`\`\``,
      ...(links.length > 0 ? [`Commands: ${links.join(', ')}.`] : []),
    ];
  });
  return sections.join('\n\n');
}

/** On the page that has the help texts, adds a link to each row and each section that is about a command. */
export function linkRowsAndSections(page: string, helps: HelpTexts): string {
  const programs = [...helps.keys()].filter((name) => !name.includes(' '));
  /** Programs share names such as `verify`, so these belong to the first program that has them all. */
  const resolve = (commands: readonly string[]): readonly string[] | undefined =>
    programs
      .map((program) => commands.map((command) => `${program} ${command}`))
      .find((names) => names.every((name) => helps.has(name)));
  const withRows = page.replaceAll(TABLE, (table) => {
    const [header, rule, ...rows] = table.trimEnd().split('\n');
    const names = resolve(rows.map((row) => /^\| \[?`([a-z][a-z-]*(?: [a-z][a-z-]*)*)/.exec(row)?.[1] ?? ''));
    if (names === undefined) {
      return table;
    }
    const linked = names.map((name, position) => `${rows[position]} ${linkTo(name, '--help')} |`);
    return [`${header} options |`, `${rule}---|`, ...linked, ''].join('\n');
  });
  return withRows.replaceAll(/^##+ (.+)$/gm, (heading, title: string) => {
    const links = resolve(title.split(/, | and /))?.map((name) => linkTo(name, `${name} --help`));
    return links === undefined ? heading : `${heading}\n\nOptions: ${links.join(', ')}.`;
  });
}

/** Links inline code such as `zlayer-consensus backup --into DIRECTORY` to its help on the page at `url`. */
export function linkCommands(page: string, helps: HelpTexts, url: string): string {
  return page.replaceAll(INLINE_CODE, (text, _fence, code: string | undefined) => {
    const words = code?.split(/\s+/) ?? [];
    // The name of a program by itself more often means its package.
    const name = words.length > 1 ? [...helps.keys()].findLast((each) => startsWith(words, each)) : undefined;
    return name === undefined ? text : `[${text}](${url}#${anchorOf(headingOf(name))})`;
  });
}

function startsWith(words: readonly string[], name: string): boolean {
  return name.split(' ').every((word, position) => word === words[position]);
}

function headingOf(name: string): string {
  return name.includes(' ') ? name : `Help of ${name}`;
}

function linkTo(name: string, code: string): string {
  return `[\`${code}\`](#${anchorOf(headingOf(name))})`;
}
