/** Runs the examples for Better Auth and MikroORM in docs/guide/sqlite-orms.md. */
import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { findCodeBlocks, readRepositoryFile } from '../../../../test/docs/markdown.ts';
import type { Database } from '../../src/database/database.ts';
import { sql } from '../../src/sql/sql.ts';
import { CONFIG, IN_THIS_THREAD, newCluster } from '../support/databases.ts';

/** Imports the example that exports `name`, after applying `edit` to it. Its transactions get a generous time limit. */
async function importExample(name: string, edit = (code: string): string => code) {
  const blocks = findCodeBlocks(readRepositoryFile('docs/guide/sqlite-orms.md'));
  const code = edit(blocks.find((block) => block.code.includes(name))?.code ?? '')
    .replace('Dialect(database)', 'Dialect(database, { limitMs: 600_000 })')
    .replace(/from '(.+)'/g, (_all, specifier) => `from '${import.meta.resolve(specifier)}'`);
  return await import(`data:text/javascript,${encodeURIComponent(code)}`);
}

async function openThree(t: TestContext): Promise<Database[]> {
  const open = await newCluster(t, 3, { ...IN_THIS_THREAD, config: { ...CONFIG, proposeTimeoutMs: 120_000 } });
  return await Promise.all([1, 2, 3].map((id) => open(id)));
}

test('Better Auth starts on three nodes at once, which share their users and sessions', async (t) => {
  const { startAuth } = await importExample('startAuth');
  const settings = { secret: 'a-secret-of-this-test-0123456789-ABCDEFGHIJ', baseURL: 'http://127.0.0.1' };
  const [first, second, third] = await Promise.all((await openThree(t)).map((each) => startAuth(each, settings)));
  const body = { name: 'Ada', email: 'ada@example.com', password: 'the-password-of-ada' };
  await first.api.signUpEmail({ body });
  const signedIn = await second.api.signInEmail({ body, returnHeaders: true });
  const headers = new Headers({ cookie: signedIn.headers.get('set-cookie').split(';')[0] });
  assert.equal((await third.api.getSession({ headers })).user.email, body.email);
  await third.api.signOut({ headers });
  assert.equal(await first.api.getSession({ headers }), null);
});

test('MikroORM starts on three nodes at once, runs transactions, and recreates a referenced table', async (t) => {
  const { startOrm, Shelf, Book } = await importExample('startOrm');
  const databases = await openThree(t);
  const [first, second, third] = await Promise.all(databases.map((database) => startOrm(database)));
  const shelf = await first.em.fork().insert(Shelf, { name: 'first' });
  await assert.rejects(second.em.fork().insert(Shelf, { name: 'first' }), {
    name: 'UniqueConstraintViolationException',
  });
  // A read-modify-write, which gives wrong titles unless it is serializable.
  const add = async (em: typeof first.em) => em.create(Book, { title: `book ${await em.count(Book)}`, shelf });
  await Promise.all([first, second, third].map((orm) => orm.em.fork().transactional(add)));
  const count = (em: typeof first.em) => em.count(Book);
  assert.equal(await third.em.fork().transactional(count, { readOnly: true }), 3);

  const next = await importExample('startOrm', (code) =>
    code.replace('schema-1', 'schema-2').replace('p.string().unique()', 'p.string().nullable()'),
  );
  await (await next.startOrm(databases[1])).em.fork().insert(next.Shelf, { name: null });
  const titles = await databases[0]?.read((view) => view.execute(sql`SELECT title FROM book ORDER BY id`).rows);
  assert.deepEqual(titles, [['book 0'], ['book 1'], ['book 2']]);
  assert.equal(await databases[2]?.once('schema-1', assert.fail), false);
});
