/** Renders the Helm chart, and runs each program with the variables and probes of its pod. */
import assert from 'node:assert/strict';
import { execFileSync, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { mkdirSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import { join } from 'node:path';
import { describe, type TestContext, test } from 'node:test';
import { parseAllDocuments } from 'yaml';
import { type Manifest, renderChart, variablesOf } from '../../tools/chaos/lifecycle/chart.ts';
import { ROOT } from '../../tools/package/workspaces.ts';
import { freeAddresses } from '../support/free-addresses.ts';
import { NodeProcess } from '../support/node-process.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

const skip = spawnSync('helm', ['version']).status !== 0 && 'helm is not installed';

const PROGRAMS: Readonly<Record<string, string>> = {
  'zlayer-sqlite': 'packages/sqlite/src/cli/main.ts',
  'zlayer-etcd': 'packages/etcd/src/cli/main.ts',
};

/** Returns the objects of the release `db`, by `KIND/NAME`. */
function render(values: string) {
  const args = [
    'template',
    'db',
    'deploy/chart',
    '--namespace=shop',
    '--kube-version=1.30.0',
    `--set=image=x,${values}`,
  ];
  const text = execFileSync('helm', args, { cwd: ROOT, encoding: 'utf8', stdio: 'pipe' });
  const objects = parseAllDocuments(text).flatMap((document) => document.toJS() ?? []);
  return new Map(objects.map((object) => [`${object.kind}/${object.metadata.name}`, object]));
}

/** Starts the only pod of a release, with its host names, ports and paths replaced by local ones. */
async function startPod(t: TestContext, values: string) {
  const objects = render(`replicas=1,peers=1,clusterState=new,${values}`);
  const [container] = objects.get('StatefulSet/db').spec.template.spec.containers;
  const root = temporaryDirectory();
  const tokens = join(root, 'etc/zlayer/tokens');
  mkdirSync(tokens, { recursive: true });
  for (const [key, value] of Object.entries<string>(objects.get('Secret/db-tokens')?.data ?? {})) {
    writeFileSync(join(tokens, key), value, 'base64');
  }
  const ports = new Map<string, string>();
  for (const { name, containerPort } of container.ports) {
    const port = (await freeAddresses(1))[0]?.split(':')[1] ?? '';
    ports.set(name, port).set(String(containerPort), port);
  }
  const env = { ...objects.get('ConfigMap/db-cluster').data, HOST: '127.0.0.1' };
  for (const { name, value = 'db-0' } of container.env) {
    env[name] = String(value)
      .replaceAll(/\$\((\w+)\)/g, (_, variable) => env[variable])
      .replace(/(db-0(\.db-peers\.shop\.svc)?|0\.0\.0\.0):/, '127.0.0.1:')
      .replace(/\d+$/, (port) => ports.get(port) ?? port)
      .replace(/^\//, `${root}/`);
  }
  const [command = 'examples/starter/server.ts', ...args] = container.command ?? [];
  const pod = new NodeProcess(t, [PROGRAMS[command] ?? command, ...args], { cwd: ROOT, env });
  const statusOf = async ({ port, path }: { port: string; path: string }, init?: RequestInit): Promise<number> =>
    (await fetch(`http://127.0.0.1:${ports.get(port)}${path}`, init)).status;
  const probe = () =>
    Promise.all([container.livenessProbe, container.readinessProbe].map(({ httpGet }) => statusOf(httpGet)));
  const headersOf = (key: string) => {
    const token = objects.get('Secret/db-tokens')?.data[key];
    return token === undefined ? {} : { authorization: `Bearer ${atob(token)}` };
  };
  return { pod, objects, statusOf, probe, headersOf };
}

/** The extension that limits statements exists only in a built package. */
const SQLITE = 'product=sqlite,env[0].name=ZLAYER_SQLITE_STATEMENT_LIMIT_MS,env[0].value=Infinity';
const ETCD = 'product=etcd,etcd.allowUnauthenticated=true';

describe('the Helm chart', { skip }, () => {
  for (const [name, values, path, request] of [
    ['SQLite', SQLITE, '/v2/pipeline', { method: 'POST', body: '{"requests":[{"type":"close"}]}' }],
    ['etcd', ETCD, '/v3/kv/put', { method: 'POST', body: '{"key":"YQ=="}' }],
    ['the starter', 'product=application', '/seats/A1/Ada', { method: 'PUT' }],
  ] as const) {
    test(`runs ${name}, which answers its probes, a client and Prometheus`, async (t) => {
      const { pod, objects, statusOf, probe, headersOf } = await startPod(t, `${values},serviceMonitor.enabled=true`);
      await pod.nextLine(/serve/);
      assert.deepEqual(await probe(), [200, 200]);
      assert.equal(await statusOf({ port: 'client', path }, { ...request, headers: headersOf('application') }), 200);
      const [endpoint] = objects.get('ServiceMonitor/db').spec.endpoints;
      const headers = headersOf(endpoint.authorization?.credentials.key);
      assert.equal(await statusOf({ path: '/metrics', ...endpoint }, { headers }), 200);
      assert.deepEqual(await pod.kill('SIGTERM'), [null, 'SIGTERM']);
    });
  }

  test('gives SQLite a token for migrations on request', () => {
    const [plain, objects] = [render(SQLITE), render(`${SQLITE},migrationToken=true`)];
    assert.deepEqual(
      [plain, objects].map((each) => 'migration' in each.get('Secret/db-tokens').data),
      [false, true],
    );
    assert.match(
      JSON.stringify(objects.get('StatefulSet/db')),
      /MIGRATION_TOKEN_FILE","value":"[^"]*tokens.migration"/,
    );
    assert.doesNotMatch(JSON.stringify(plain.get('StatefulSet/db')), /MIGRATION_TOKEN/);
    assert.throws(() => render('product=groups,migrationToken=true'), /only for the product sqlite/);
  });

  test('directs the backup of SQLite to its endpoint, bucket and prefix', async (t) => {
    const store = createServer().listen(0, '127.0.0.1');
    t.after(() => store.close().closeAllConnections());
    await once(store, 'listening');
    const backup = `backup.url=s3://backups/shop,backup.endpoint=http://127.0.0.1:${Object(store.address()).port}`;
    const keys = 'env[1].name=AWS_ACCESS_KEY_ID,env[1].value=id,env[2].name=AWS_SECRET_ACCESS_KEY,env[2].value=key';
    const { pod } = await startPod(t, `${SQLITE},${backup},${keys}`);
    const [[request]] = await Promise.all([once(store, 'request'), pod.nextLine(/serve/)]);
    assert.match(request.url, /^\/backups\/.*shop/);
  });

  test('keeps an empty pod of an existing cluster live, but not ready', async (t) => {
    for (const values of [SQLITE, 'product=application']) {
      const { pod, probe } = await startPod(t, `${values},clusterState=existing`);
      await pod.whenPrinted(/no peer has data/);
      assert.deepEqual(await probe(), [200, 503]);
    }
  });

  test('allows a new cluster only during the installation, also if that has timed out', async () => {
    const first = await renderChart('db', { product: 'sqlite', image: 'x' });
    const second = await renderChart('db', { product: 'sqlite', image: 'x', clusterState: 'existing' });
    const stateAfter = (...steps: (readonly Manifest[])[]): string | undefined => {
      const configMaps = new Map(steps.flat().map(({ metadata, data = {} }) => [metadata.name, data]));
      return variablesOf(first.statefulSet.template.spec, 'db-0', configMaps)['ZLAYER_SQLITE_CLUSTER_STATE'];
    };
    const installing = [...first.objectsOf('pre-install'), ...first.objectsOf()];
    const upgrade = [...second.objectsOf('pre-upgrade'), ...second.objectsOf()];
    assert.equal(stateAfter(installing), 'new');
    assert.equal(stateAfter(installing, first.objectsOf('post-install')), 'existing');
    assert.equal(stateAfter(installing, upgrade, first.objectsOf()), 'existing', 'after a rollback');
    assert.equal(stateAfter(installing, second.objectsOf('pre-install'), second.objectsOf()), 'existing');
    assert.equal(stateAfter(first.objectsOf()), 'existing', 'without hooks');
  });

  test('starts the pods in parallel, and resolves their names before they are ready', () => {
    const objects = render(SQLITE);
    const { podManagementPolicy, serviceName } = objects.get('StatefulSet/db').spec;
    assert.equal(podManagementPolicy, 'Parallel');
    assert.equal(objects.get(`Service/${serviceName}`).spec.publishNotReadyAddresses, true);
  });

  test('restarts no pod in order to scale', () => {
    const podOf = (values: string): unknown => render(values).get('StatefulSet/db').spec.template;
    for (const values of [ETCD, 'product=groups']) {
      assert.deepEqual(podOf(`${values},replicas=5,clusterState=existing`), podOf(values));
    }
  });

  test('refuses unsafe and unknown values', () => {
    assert.throws(() => render('product=sqlite,replicas=2'), /must be at least peers/);
    assert.throws(() => render('product=etcd'), /etcd requires tlsSecret/);
    assert.throws(() => render('product=groups,backup.url=s3://a/b'), /only for the product sqlite/);
    assert.throws(() => render('product=sqlite,backup.endpoint=http://a'), /requires backup.url/);
    assert.throws(() => render('product=sqlite,terminationGracePeriodSeconds=30'), /at least 40/);
    assert.throws(() => render('product=sqlite,replicaCount=5'), /schema/);
  });
});
