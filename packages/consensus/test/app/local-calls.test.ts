/** `define` refuses the calls that differ between nodes, if they are in the text of a command or migration. */
// biome-ignore-all lint/suspicious/noTemplateCurlyInString: the strings are source code
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { runInThisContext } from 'node:vm';
import { appBuilder } from 'zlayer-consensus/app';

const { command, query, effect, define } = appBuilder(() => ({}));

/** Compiles the body, so that no formatter changes it. */
const functionOf = (body: string): (() => undefined) => runInThisContext(`(function (s, input, context) {${body}\n})`);
const defineWith = (body: string) => define({ commands: { stamp: command({ run: functionOf(body) }) } });

/** Code after which a scanner could take the rest for a comment or a literal. */
const PRELUDES = [
  '',
  's.url = "http://a/*";',
  "s.a = 'it\\'s' + '\\\\';",
  's.a = /["\'`/]\\/*/.test(input);',
  's.a = s.b / 2; s.c = (s.b) / 2; s.d = s[0] / 2; s.e = s.f++ / 2; s.g = s.return / 2;',
  's.a = s?.return / 2;',
  's.a = s.if(1) / 2;',
  "if (s.a) /'/.test(input);",
  "if (s.a) { return /'/; } /`/.test(input);",
  's.a = `${{ a: `}` }.a} \\` $ {`;',
  "/* it's */ // it's\n",
];

test('new Date() is refused in any spelling, and the error names the replacement', () => {
  const message = /^the command 'stamp' calls new Date\(\), .* use new Date\(context\.timeMs\)/;
  for (const call of [
    's.at = new Date();',
    's.at=+new Date,s.n++',
    's.at = (new Date).getTime();',
    's.at = new Date( /* now */ ).toISOString();',
    's.at = /* @__PURE__ */ new\nDate',
    's.at = new globalThis.Date();',
    's.at = [...new Date().toISOString()];',
    's.at = `at ${`${new Date()}`}`;',
  ]) {
    for (const prelude of PRELUDES) {
      assert.throws(
        () => defineWith(`${prelude} ${call}; s.z = 1 / 2`),
        { name: 'TypeError', message },
        prelude + call,
      );
    }
  }
});

test('randomUUID() is refused in any spelling, and the error names the replacement', () => {
  for (const call of [
    's.id = randomUUID();',
    's.row = { uuid: randomUUID() };',
    's.id = crypto.randomUUID({ disableEntropyCache: true });',
    's.id = globalThis.crypto?.randomUUID?.();',
    's.id = (0, crypto_1.randomUUID)();',
    's.id=(0,a.default.randomUUID)()',
    "s.id = require('node:crypto').randomUUID();",
    "const { randomUUID } = require('node:crypto'); s.id = randomUUID();",
    's.id = [...randomUUID()];',
  ]) {
    assert.throws(() => defineWith(call), /the command 'stamp' calls randomUUID\(\), .* use context\.uuid\(\)/, call);
  }
});

test('comments, literals and correct calls are accepted', () => {
  for (const code of [
    '// new Date() and randomUUID()',
    '/* new Date()\n randomUUID() */',
    's.a = "new Date()" + \'randomUUID()\' + "\\" new Date()";',
    's.a = `new Date() ${s.b} randomUUID() \\${new Date()}`;',
    's.a = /new Date()/.test(input) || /[/]randomUUID()/.test(input);',
    'if (s.a) /new Date()/.test(input);',
    'return /new Date()/;',
    's.at = [new Date(context.timeMs), new Date(Date.now()), new Date("2030"), new Date(`${input}`), new Date(...input)];',
    's.at = [new DateTime(), new calendar.Date(), new Date.Range(), new $Date(), renew.Date(), input instanceof Date];',
    's.a = s.new\nDate.now()',
    's.id = context.uuid(); s.randomUUID = input.randomUUID; myrandomUUID(); wrap(randomUUID)();',
    'const { uuid: randomUUID } = context; s.id = randomUUID();',
    'const randomUUID = () => context.uuid(); s.id = randomUUID();',
    'build({ randomUUID() { return context.uuid(); } });',
  ]) {
    for (const prelude of PRELUDES) {
      assert.doesNotThrow(() => defineWith(`${prelude} ${code}`), prelude + code);
    }
  }
});

test('internal commands and migrations are checked, but not queries, effects or nextTime', () => {
  const run = functionOf('new Date()');
  assert.throws(() => define({ commands: {}, internalCommands: { ring: command({ run }) } }), /command 'ring' calls/);
  const versions = { min: 1, max: 2 };
  assert.throws(() => define({ commands: {}, versions, migrations: { 2: run } }), /migration to version 2 calls/);
  define({
    commands: { ring: command({ run: () => null, nextTime: run }) },
    queries: { now: query({ run }) },
    effects: { mail: effect({ run }) },
  });
});

test('a bound or native function is accepted, because it has no text', () => {
  define({
    commands: { bound: command({ run: functionOf('new Date()').bind(null) }), now: command({ run: Date.now }) },
  });
});
