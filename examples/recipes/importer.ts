// importer.ts
import { type AppNode, appBuilder, reject } from 'zlayer-consensus/app';

const { command, query, define } = appBuilder(() => ({ pages: new Map<number, string>() }));

const save = command({
  run({ pages }, { page, text }: { page: number; text: string }) {
    if (page !== pages.size) return reject({ code: 'NOT_NEXT' });
    return pages.set(page, text).size;
  },
});
const nextPage = query({ run: ({ pages }) => pages.size });
export const app = define({ commands: { save }, queries: { nextPage } });

/** Waits until the page exists. */
type Download = (page: number, signal: AbortSignal) => Promise<string>;

/** Call this on every node. */
export function startImport(node: AppNode<typeof app>, download: Download) {
  node.whileLeader(async (signal) => {
    while (!signal.aborted) {
      const page = await node.queries.nextPage(undefined, { signal });
      await node.commands.save({ page, text: await download(page, signal) }, { signal });
    }
  });
}
