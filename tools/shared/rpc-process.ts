/** A child process whose methods return, throw, hang or exit. */
import { serveRpc } from './rpc.ts';

export type TestMethods = {
  readonly pid: { readonly params: null; readonly result: number };
  readonly fail: { readonly params: { readonly code: string }; readonly result: null };
  readonly hang: { readonly params: null; readonly result: null };
  readonly exit: { readonly params: { readonly code: number }; readonly result: null };
};

serveRpc<TestMethods>({
  pid: async () => process.pid,
  async fail({ code }) {
    throw Object.assign(new Error('requested failure'), { code });
  },
  hang: () => new Promise(() => undefined),
  exit: async ({ code }) => process.exit(code),
});
