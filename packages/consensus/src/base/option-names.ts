/** Checks users' options, so that a misspelt one is not taken for an omitted one. */
import { isCounter, isNodeId } from '../core/ids.ts';
import { describeValue } from './errors.ts';

/**
 * All names of an options type; the compiler sees that none is missing. The value says what the option may be, with `?`
 * if it can be left out: `'flag?'`, `'count?'`, `'duration?'`, `'function'`, `'synchronous'`, `'id'`, `'signal?'`,
 * `'text'`; a count may have a minimum, as `'count>=100?'`. Any other value: it is checked elsewhere.
 */
export type OptionNames<Options> = { readonly [Name in keyof Options]-?: unknown };

interface OptionRule {
  readonly rule: string;
  readonly fits: (value: unknown) => boolean;
}

interface NamedRule extends OptionRule {
  readonly name: string;
  readonly isOptional: boolean;
}

const KINDS: { readonly [kind: string]: OptionRule } = {
  flag: { rule: 'must be true or false', fits: (value) => typeof value === 'boolean' },
  function: { rule: 'must be a function', fits: (value) => typeof value === 'function' },
  // Either would return at once, and do its work later or not at all.
  synchronous: { rule: 'must be a function that is neither async nor a generator', fits: isPlainFunction },
  count: { rule: 'must be a whole number', fits: isCounter },
  duration: { rule: 'must be 0 or more milliseconds', fits: (value) => typeof value === 'number' && value >= 0 },
  id: { rule: 'must be a positive safe integer', fits: isNodeId },
  // Avoids `instanceof`: test environments have their own class.
  signal: { rule: 'must be an AbortSignal', fits: (value) => typeof Object(value).throwIfAborted === 'function' },
  text: { rule: 'must be a text that is not empty', fits: (value) => typeof value === 'string' && value !== '' },
};

function countFrom(least: number): OptionRule {
  const fits = (value: unknown): boolean => isCounter(value) && value >= least;
  return { rule: `must be a whole number of at least ${least}`, fits };
}

function isPlainFunction(value: unknown): boolean {
  return typeof value === 'function' && Object.prototype.toString.call(value) === '[object Function]';
}

/** @throws TypeError for an unknown option or a value of the wrong kind */
export function checkOptionNames<Options extends object>(
  owner: string,
  options: Options,
  names: OptionNames<NoInfer<Options>>,
): void {
  // Callers that write JavaScript, or cast, give anything.
  const given: unknown = options;
  if (typeof given !== 'object' || given === null || Array.isArray(given)) {
    throw new TypeError(`${owner} takes an object with options, not ${describeValue(given)}`);
  }
  for (const name of Object.keys(options)) {
    if (!Object.hasOwn(names, name)) {
      throw new TypeError(`${owner} has no option '${name}'; there are ${Object.keys(names).join(', ')}`);
    }
  }
  // A cast: any object has fields by name.
  const values = options as Readonly<Record<string, unknown>>;
  for (const { name, isOptional, rule, fits } of rulesOf(names)) {
    const value = values[name];
    if ((isOptional && value === undefined) || fits(value)) {
      continue;
    }
    throw new TypeError(`${owner}: ${name} ${rule}, not ${describeValue(value)}`);
  }
}

/** A cache, since every call on a node comes through here. */
const rulesByNames = new WeakMap<object, readonly NamedRule[]>();

function rulesOf(names: object): readonly NamedRule[] {
  const known = rulesByNames.get(names);
  if (known !== undefined) {
    return known;
  }
  const rules = Object.entries(names).flatMap(([name, described]) => {
    const [kind = '', least] = String(described).replace('?', '').split('>=');
    const rule = least === undefined ? KINDS[kind] : countFrom(Number(least));
    return rule === undefined ? [] : [{ ...rule, name, isOptional: String(described).endsWith('?') }];
  });
  rulesByNames.set(names, rules);
  return rules;
}
