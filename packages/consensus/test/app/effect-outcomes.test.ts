/** An outcome in the log must belong to the effect that the running release emits. */
import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { appBuilder, reject } from 'zlayer-consensus/app';
import { startTestCluster } from 'zlayer-consensus-testing';
import { eventsOf, startReleases } from './support.ts';

const { command, effect, define } = appBuilder(() => ({}));

/** Releases whose command `place` emits the named effects, which run until the test lets them succeed. */
function shop() {
  const attempts: { readonly name: string; readonly key: string; readonly succeed: () => void }[] = [];
  const release = (emitted: readonly string[], defined = ['mail', 'sms', 'sendMail']) => {
    const effects = Object.fromEntries(
      defined.map((name) => [
        name,
        effect({ run: (_input, { key }) => new Promise<void>((succeed) => attempts.push({ name, key, succeed })) }),
      ]),
    );
    const place = command({
      run(_state, _input, { emit }) {
        for (const name of emitted) {
          emit(effects[name] ?? assert.fail(), undefined);
        }
      },
    });
    return define({ commands: { place }, effects });
  };
  const succeed = (...names: string[]): void => {
    for (const attempt of attempts.filter(({ name }) => names.includes(name))) {
      attempt.succeed();
    }
  };
  return { attempts, release, succeed };
}

const CHANGES = {
  renamed: ['sendMail', 'sms'],
  reordered: ['sms', 'mail'],
  'no longer emitted': [],
};

describe('after a crash, a start is refused', () => {
  for (const [change, emitted] of Object.entries(CHANGES)) {
    test(`if an effect that has completed is ${change}`, async () => {
      const { attempts, release, succeed } = shop();
      const { cluster, deploy } = await startReleases(release(['mail', 'sms']), 1);
      await cluster.run(cluster.node(1).commands.place());
      await cluster.until(() => attempts.length === 2);
      succeed('mail', 'sms');
      await cluster.advance(2000);
      await assert.rejects(deploy(1, release(emitted)), {
        code: 'REPLAY_DIFFERS',
        message: /an outcome of 'mail', effect number 1 of entry \d+, but this node emitted ('\w+'|none) there/,
      });
      await deploy(1, release(['mail', 'sms']));
      await cluster.advance(2000);
      assert.equal(attempts.length, 2);
    });
  }

  test('if an effect is no longer emitted, and others have completed while it ran', async () => {
    const { attempts, release, succeed } = shop();
    const { cluster, deploy } = await startReleases(release(['sms', 'sendMail', 'mail']), 1);
    await cluster.run(cluster.node(1).commands.place());
    await cluster.until(() => attempts.length === 3);
    for (const name of ['sms', 'sendMail', 'mail']) {
      succeed(name);
      await cluster.advance(1000);
    }
    await assert.rejects(deploy(1, release(['sms', 'sendMail'])), {
      code: 'REPLAY_DIFFERS',
      message: /an outcome of 'mail', effect number 3 of entry \d+, but this node emitted none there/,
    });
  });
});

test('a duplicate outcome, or one for a discarded effect, is not reported as a difference', async () => {
  const { attempts, release, succeed } = shop();
  const app = release(['mail', 'sms']);
  const { cluster, deploy } = await startReleases(app);
  const first = await cluster.leader();
  await cluster.run(first.commands.place());
  await cluster.until(() => attempts.length === 2);
  await cluster.run(first.transferLeadership(null, { timeoutMs: 20_000 }));
  await cluster.until(() => attempts.length === 4);
  await cluster.run(first.effects.discard(attempts.find(({ name }) => name === 'sms')?.key ?? ''));
  // This node's replay begins between the discard and the outcomes.
  await cluster.run(first.raft.trigger().snapshot());
  const { lastLogIndex } = first.metrics();
  succeed('mail', 'sms');
  await cluster.advance(2000);
  assert.equal(first.metrics().lastLogIndex, lastLogIndex + 4);
  for (const id of cluster.ids) {
    await deploy(id, app);
  }
  await cluster.agreedState();
  assert.equal(attempts.length, 4);
});

test('the inputs of pending effects and timers are compared by value', async () => {
  const release = (input: object) => {
    const mail = effect({ run: (_input: object) => new Promise(() => undefined) });
    const ring = command({ run: (_state, _input: object) => undefined });
    const place = command({
      run(_state, _input, { emit, schedule }) {
        schedule('once', ring, input, { afterMs: 86_400_000 });
        emit(mail, input);
      },
    });
    return define({ commands: { place, ring }, effects: { mail } });
  };
  const shared = ['ann'];
  const cluster = await startTestCluster({ app: release({ to: shared, copy: shared }), nodes: 1 });
  await cluster.run(cluster.node(1).commands.place());
  await cluster.upgrade({ app: release({ copy: ['ann'], to: ['ann'] }) });
  await assert.rejects(cluster.upgrade({ app: release({ to: ['ann'], copy: ['bob'] }) }), /checksums differ/);
});

describe('after a graceful stop', () => {
  test('a completed effect does not run again, and a pending one keeps its key', async () => {
    const { attempts, release, succeed } = shop();
    const { cluster, deploy } = await startReleases(release(['mail', 'sms']), 1);
    await cluster.run(cluster.node(1).commands.place());
    await cluster.until(() => attempts.length === 2);
    succeed('mail');
    await cluster.run(cluster.node(1).shutdown());
    const pending = attempts.splice(0).find(({ name }) => name === 'sms');
    await deploy(1, release(['sms', 'sendMail'], ['sms', 'sendMail']));
    await cluster.advance(2000);
    assert.deepEqual(
      attempts.map(({ name, key }) => [name, key]),
      [['sms', pending?.key]],
    );
  });

  for (const change of ['renamed', 'reordered'] as const) {
    test(`a node does not repeat an effect that is ${change}, and that the previous release completed`, async () => {
      const { attempts, release, succeed } = shop();
      // Neither of two nodes is a majority, so the state comparison repairs nothing.
      const { cluster, deploy } = await startReleases(release(['mail', 'sms']), 2);
      await cluster.run(cluster.node(2).shutdown());
      await deploy(2, release(CHANGES[change]));
      await cluster.run((await cluster.leader()).transferLeadership(1));
      const leader = await cluster.leader();
      await cluster.run(leader.commands.place());
      await cluster.until(() => attempts.length === 2);
      succeed('mail', 'sms');
      await cluster.advance(2000);
      await cluster.run(leader.transferLeadership(2));
      await cluster.advance(2000);
      await cluster.agreedState();
      assert.equal(attempts.length, 2);
    });
  }
});

test('a pending effect or timer without a handler is a health warning, also on a follower', async () => {
  const ring = command({ run: () => undefined, nextTime: (_input, afterMs) => afterMs + 86_400_000 });
  const mail = effect({ run: () => new Promise(() => undefined) });
  const close = command({ run: () => undefined });
  const place = command({
    run(_state, _input, { emit, schedule }) {
      schedule('once', close, undefined, { afterMs: 86_400_000 });
      schedule('daily', ring, undefined, { recurring: true });
      return emit(mail, undefined);
    },
  });
  const app = define({ commands: { place, ring, close }, effects: { mail } });
  const { cluster, deploy } = await startReleases(app);
  const leader = await cluster.leader();
  const id = (leader.nodeId % 3) + 1;
  const { value: key } = await cluster.run(leader.commands.place());
  await cluster.advance(1000);
  await cluster.run(cluster.node(id).shutdown());
  const node = await deploy(id, define({ commands: { ring: command({ run: () => undefined }) } }));
  const warnings = async (): Promise<string> => {
    await cluster.advance(1000);
    assert.deepEqual([node.health().ready, leader.health().reasons], [true, []]);
    return node
      .health()
      .reasons.map(({ code, message }) => `${code} ${/\((.*)\)/.exec(message)?.[1]}`)
      .join();
  };
  const all = "the effect 'mail', the timer command 'close', the timer command 'ring' with a nextTime";
  assert.equal(await warnings(), `HANDLER_MISSING ${all}`);
  await cluster.run(Promise.all([node.effects.discard(key), node.timers.cancel('daily')]));
  assert.equal(await warnings(), "HANDLER_MISSING the timer command 'close'");
  await cluster.run(node.timers.cancel('once'));
  assert.equal(await warnings(), '');
});

test('the leader emits an event if the command of a timer, onResult or onDead rejects', async () => {
  const skip = command({ run: (_state, _input: unknown) => reject({ code: 'GONE' }) });
  const accept = command({ run: () => ({ error: { code: 'OWN' } }) });
  const mail = effect({ run: (fails: boolean) => assert.ok(!fails), maxAttempts: 1, onResult: skip, onDead: skip });
  const place = command({
    run(_state, _input, { emit, schedule }) {
      schedule('reminder', skip, null, { afterMs: 1000 });
      schedule('other', accept, undefined, { afterMs: 1000 });
      return [emit(mail, false), emit(mail, true)];
    },
  });
  const cluster = await startTestCluster({ app: define({ commands: { place, skip, accept }, effects: { mail } }) });
  const leader = await cluster.leader();
  const events = cluster.ids.map((id) => eventsOf(cluster.node(id), 'command-rejected'));
  await cluster.run(leader.commands.skip(null));
  const [sent, failed] = (await cluster.run(leader.commands.place())).value;
  await cluster.advance(2000);
  const common = { type: 'command-rejected', command: 'skip', code: 'GONE' };
  assert.deepEqual(
    events.flat().toSorted((a, b) => a.trigger.localeCompare(b.trigger)),
    [
      { ...common, trigger: 'onDead', key: failed },
      { ...common, trigger: 'onResult', key: sent },
      { ...common, trigger: 'timer', key: 'reminder' },
    ],
  );
});
