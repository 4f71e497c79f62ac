/** A real Prometheus, configured as in docs/reference/metrics.md, scrapes a cluster. */

import assert from 'node:assert/strict';
import { spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { copyFileSync, writeFileSync } from 'node:fs';
import { createServer, type Server } from 'node:http';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { setInterval } from 'node:timers/promises';
import { operationsService } from '../../../packages/consensus/src/operations/index.ts';
import { closeServer, listen } from '../../../packages/consensus/test/adapters/network/http/http-fixture.ts';
import { REAL_TIME, startCluster, writeMany } from '../../../packages/consensus/test/support/cluster.ts';
import { findCodeBlocks, readRepositoryFile } from '../../docs/markdown.ts';
import { freeAddresses } from '../../support/free-addresses.ts';
import { skipUnless } from '../../support/programs.ts';
import { temporaryDirectory } from '../../support/temporary-directory.ts';

const ALERTS = new URL('../../../examples/monitoring/alerts.yml', import.meta.url);

interface Answer {
  readonly data: {
    readonly result?: readonly { readonly value: readonly [number, string] }[];
    readonly groups?: readonly { readonly rules: readonly { readonly name: string; readonly health: string }[] }[];
  };
}

/** Starts Prometheus, and resolves with a query function once it is ready. */
async function startPrometheus(t: TestContext, targets: readonly string[], token: string) {
  const folder = temporaryDirectory();
  const documented = findCodeBlocks(readRepositoryFile('docs/reference/metrics.md')).find(
    ({ language }) => language === 'yaml',
  );
  const config = (documented?.code ?? '')
    .replace('/etc/prometheus/orders-token', join(folder, 'token'))
    .replace(/targets: .*\]/, `targets: ${JSON.stringify(targets)} }]`);
  writeFileSync(join(folder, 'token'), token);
  writeFileSync(
    join(folder, 'config.yml'),
    `global: { scrape_interval: 200ms, evaluation_interval: 200ms }\n${config}`,
  );
  copyFileSync(ALERTS, join(folder, 'alerts.yml'));
  const [address = ''] = await freeAddresses(1);
  const flags = ['--config.file=config.yml', '--storage.tsdb.path=data', `--web.listen-address=${address}`];
  const prometheus = spawn('prometheus', flags, { cwd: folder, stdio: 'ignore' });
  const ended = once(prometheus, 'exit');
  t.after(async () => {
    prometheus.kill();
    await ended;
  });
  return async (question: string, isAnswered: (data: Answer['data']) => boolean): Promise<void> => {
    for await (const _ of setInterval(50)) {
      assert.equal(prometheus.exitCode, null, `it ended: prometheus ${flags.join(' ')}, with ${config}`);
      const answer = await fetch(`http://${address}/api/v1/${question}`).catch(() => null);
      if (answer?.ok === true && isAnswered(((await answer.json()) as Answer).data)) {
        return;
      }
    }
  };
}

const skip = skipUnless(spawnSync('prometheus', ['--version']).status === 0, 'the Debian package prometheus');

test('Prometheus gets the metrics of all nodes, and evaluates the alerts', { skip, timeout: 60_000 }, async (t) => {
  const cluster = await startCluster(t, { ids: [1, 2, 3], ports: REAL_TIME });
  await writeMany(cluster.node(1), 7);
  const targets: string[] = [];
  const servers: Server[] = [];
  for (const id of [1, 2, 3]) {
    const server = createServer(
      operationsService(cluster.node(id), {
        authToken: 'the-cluster-secret',
        credentials: { monitor: { role: 'monitor', token: 'the-monitor-secret' } } as const,
      }),
    );
    t.after(() => closeServer(server));
    servers.push(server);
    targets.push(await listen(server));
  }
  const ask = await startPrometheus(t, targets, 'the-monitor-secret');
  const isValue =
    (expected: string) =>
    ({ result }: Answer['data']): boolean =>
      result?.[0]?.value[1] === expected;
  await ask('query?query=sum(zlayer_consensus_ready)', isValue('3'));
  await ask('query?query=sum(zlayer_consensus_request_duration_seconds_count)', isValue('7'));
  await ask('rules', ({ groups = [] }) => {
    const rules = groups.flatMap((group) => group.rules);
    return rules.length > 5 && rules.every(({ health }) => health === 'ok');
  });
  for (const { targets: queries } of JSON.parse(readRepositoryFile('examples/monitoring/dashboard.json')).panels) {
    for (const { expr } of queries) {
      const query = expr.replaceAll('$job', 'orders').replaceAll('$namespace', '').replaceAll('$cluster', 'test');
      const needsValue = /_(ready|role|watches){/.test(query);
      const question = `query?query=${encodeURIComponent(query.replaceAll('$__rate_interval', '1m'))}`;
      await ask(question, ({ result = [] }) => result.length > 0 || !needsValue);
    }
  }
  await ask('query?query=count(ALERTS)%20or%20vector(0)', isValue('0'));
  await cluster.stop(3);
  await ask('query?query=count(ALERTS{alertname="ConsensusQuorumAtRisk",alertstate="pending"})', isValue('1'));
  await Promise.all(servers.map((server) => closeServer(server)));
  await ask('query?query=count(ALERTS{alertname="ConsensusAllNodesDown",job="orders"})', isValue('1'));
});
