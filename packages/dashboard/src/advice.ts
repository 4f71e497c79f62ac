/**
 * *Advice* is text in which a pair of backticks encloses a command. A message of a node may quote users' keys, names and
 * errors, which can contain backticks too, so it enters advice only through `literal` or `adviceOf`.
 */
import { hasCode } from './health-codes.ts';

/** Returns advice that shows exactly this text. */
export function literal(text: string): string {
  return text.replaceAll(/[`\\]/g, '\\$&');
}

/** The health reasons with a command whose messages quote nothing but IDs and times. */
const quotesNothing = hasCode(
  'NO_LEADER',
  'CLOCK_SKEW',
  'LOG_INCOMPLETE',
  'SUPERSEDED',
  'GROUPS_DIVERGED',
  'EFFECTS_HELD',
);
const isTimerFailure = hasCode('TIMER_FAILS');

/** Every message of `TIMER_FAILS` ends with its command, after the key and the error. */
const TIMER_COMMAND = /`zlayer-consensus (?:timers list|groups status)`$/;

const isDivergence = hasCode('STATE_DIVERGED', 'STATES_DIFFER');

/** The commands in the messages about states that differ. Those quote only the path of a backup, which an operator chose. */
const DIVERGENCE_COMMAND =
  /(`zlayer-consensus (?:replace-state --url URL --from \w+(?: --to [\w,]+)?|backup --url URL --force --to COPY|inspect --state COPY)`)/;

/** Returns the message of a health reason as advice, with only those commands that cannot come from a user. */
export function adviceOf(reason: { readonly code: string; readonly message: string }): string {
  const { message } = reason;
  if (quotesNothing(reason)) {
    return message;
  }
  if (isDivergence(reason)) {
    return message
      .split(DIVERGENCE_COMMAND)
      .map((part, at) => (at % 2 === 0 ? literal(part) : part))
      .join('');
  }
  const command = isTimerFailure(reason) ? TIMER_COMMAND.exec(message) : null;
  return literal(message.slice(0, command?.index)) + (command?.[0] ?? '');
}

/** Returns a line of the events as advice. The line of a health reason starts with its code. */
export function adviceOfEvent(message: string): string {
  const [code = ''] = message.split(':', 1);
  return isDivergence({ code }) ? adviceOf({ code, message }) : literal(message);
}

export function partsOf(advice: string): readonly { readonly text: string; readonly isCommand: boolean }[] {
  return Array.from(advice.matchAll(/`([^`]+)`|(?:\\.|[^`])+|`/gs), ([text, command]) => ({
    text: command ?? text.replaceAll(/\\([`\\])/g, '$1'),
    isCommand: command !== undefined,
  }));
}
