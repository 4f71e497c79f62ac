/** The actions behind the commands `timers`, `effects` and `dead-letters` of `zlayer-consensus`. */

import type { CallOptions } from '../base/deadline.ts';
import { toTaggedJson } from '../data/tagged-json.ts';
import type { Extension } from '../node/extension.ts';
import type { ListOptions, OperatorApi } from './operator-api.ts';

type Arguments = Readonly<Record<string, unknown>>;
type Action = (args: Arguments, options: CallOptions) => Promise<object>;

/** For each call, `select` receives the arguments, and returns the application to act on. */
export function operatorActions(select: (args: Arguments) => OperatorApi): Extension['actions'] & object {
  const list =
    (table: keyof OperatorApi): Action =>
    async (args, options) => {
      // Safe: `list` checks both.
      const { limit, after } = args as ListOptions;
      const items = await select(args)[table].list({ ...options, limit, after });
      return items.map((item) => ({ ...item, input: toTaggedJson(item.input) }));
    };
  const change =
    (what: string, methodOf: (api: OperatorApi) => OperatorApi['timers']['cancel']): Action =>
    async (args, options) => {
      const { key } = args;
      // Safe: each method checks the key.
      const isFound = await methodOf(select(args))(key as string, options);
      if (!isFound) {
        throw new RangeError(`there is no ${what} with the key ${JSON.stringify(key)}`);
      }
      return {};
    };
  return new Map<string, Action>([
    ['listTimers', list('timers')],
    ['cancelTimer', change('timer', ({ timers }) => timers.cancel)],
    ['listEffects', list('effects')],
    ['listEffectQueues', (args, options) => select(args).effects.queues(options)],
    ['discardEffect', change('pending effect', ({ effects }) => effects.discard)],
    ['resumeEffects', async (args, options) => ({ wasHeld: await select(args).effects.resume(options) })],
    ['listDeadLetters', list('deadLetters')],
    ['retryDeadLetter', change('dead letter', ({ deadLetters }) => deadLetters.retry)],
    ['discardDeadLetter', change('dead letter', ({ deadLetters }) => deadLetters.discard)],
  ]);
}
