/** An `apply` for the tests. `IS_OTHER` makes it behave as if it ran on another version of Node.js. */
const isOther = process.env['IS_OTHER'] !== undefined;

export const initialState = (): Map<string, number> => new Map();

export function apply(state: Map<string, number>, request: string): number | undefined {
  if (request === 'fails') {
    throw new Error(isOther ? 'in other words' : 'in some words');
  }
  if (request === 'fails there' && isOther) {
    throw new Error('only there');
  }
  if (request === 'differs') {
    return isOther ? -0 : 0;
  }
  state.set(request, request === 'differs in the state' && isOther ? 2 : 1);
  if (request === 'differs in the order' && isOther) {
    state.delete('a');
  }
  if (request === 'differs in the order') {
    state.set('a', 1);
  }
  return state.get(request === 'differs in the state' ? 'nothing' : request);
}
