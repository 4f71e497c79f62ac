/** Renders the Helm chart, and runs each program with the variables and probes of its pod. */

import assert from 'node:assert/strict';
import { execFile, execFileSync, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { cpSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import { createServer as createTlsServer } from 'node:https';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import { describe, type TestContext, test } from 'node:test';
import { promisify } from 'node:util';
import { parseAllDocuments } from 'yaml';
import { makeCertificate } from '../../packages/consensus/test/adapters/network/http/self-signed.ts';
import { ROOT } from '../../tools/package/workspaces.ts';
import { freeAddresses } from '../support/free-addresses.ts';
import { NodeProcess } from '../support/node-process.ts';
import { skipUnless } from '../support/programs.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

const skip = skipUnless(spawnSync('helm', ['version']).status === 0, 'the conda-forge package kubernetes-helm');

const PROGRAMS: Readonly<Record<string, string>> = {
  'zlayer-sqlite': 'packages/sqlite/src/cli/main.ts',
  'zlayer-etcd': 'packages/etcd/src/cli/main.ts',
};

const RENDERED = 'clusterState=existing,tokensSecret=tokens';

/** The result of the template `zlayer.cluster`, which has the chart's lookups. */
interface Cluster {
  readonly statefulSets?: readonly object[];
  readonly pods?: readonly object[];
  readonly configMap?: object;
  readonly firstStart?: object;
}

interface RenderOptions {
  /** `null` renders without a cluster. Default: an empty one. */
  readonly cluster?: Cluster | null;
  readonly isUpgrade?: boolean;
  /** Renders a parent chart that has the chart as dependencies with these aliases. */
  readonly aliases?: readonly string[];
  /** Adds the object `Notes/db` with the `text` of NOTES.txt, which `helm template` does not print. */
  readonly hasNotes?: boolean;
}

/** Returns the objects of the release `db` in the order of the templates. */
function renderAll(values: string, { cluster = {}, isUpgrade = false, aliases, hasNotes }: RenderOptions = {}) {
  const parent = temporaryDirectory();
  const chart = join(parent, 'charts/zlayer');
  cpSync(join(ROOT, 'deploy/chart'), chart, { recursive: true });
  if (cluster !== null) {
    const found = JSON.stringify(
      { isReachable: true, statefulSets: [], pods: [], configMap: {}, firstStart: {}, ...cluster },
      null,
      1,
    );
    writeFileSync(join(chart, 'templates/_cluster.tpl'), `{{ define "zlayer.cluster" }}${found}{{ end }}`);
  }
  if (hasNotes) {
    const notes = readFileSync(join(chart, 'templates/NOTES.txt'), 'utf8');
    const object = '{ kind: Notes, metadata: { name: db }, text: {{ include "notes" . | quote }} }';
    writeFileSync(join(chart, 'templates/notes.yaml'), `{{ define "notes" }}${notes}{{ end }}${object}`);
  }
  const dependencies = aliases?.map((alias) => ({
    name: 'zlayer',
    version: '*',
    alias,
    condition: `${alias}.enabled`,
  }));
  writeFileSync(
    join(parent, 'Chart.yaml'),
    JSON.stringify({ apiVersion: 'v2', name: 'shop', version: '1.0.0', dependencies }),
  );
  const own = `image=x,${values}`.split(',');
  const all = aliases?.flatMap((alias) => own.map((value) => `${alias}.${value}`)) ?? own;
  const args = [
    'template',
    'db',
    aliases ? parent : chart,
    '--namespace=shop',
    '--kube-version=1.30.0',
    `--set=${all}`,
  ];
  const output = execFileSync('helm', [...args, `--is-upgrade=${isUpgrade}`], { encoding: 'utf8', stdio: 'pipe' });
  return parseAllDocuments(output).flatMap((document) => document.toJS() ?? []);
}

/** Returns the objects by `KIND/NAME`. */
function render(values: string, options?: RenderOptions) {
  return new Map(renderAll(values, options).map((object) => [`${object.kind}/${object.metadata.name}`, object]));
}

/** Returns a cluster that runs the release, with one letter for each pod: `R` if it is ready, `T` if also terminating. */
function running(values: string, pods = 'RRR', options?: RenderOptions): Cluster {
  return {
    statefulSets: renderAll(values, options)
      .filter(({ kind }) => kind === 'StatefulSet')
      .map((object) => ({ ...object, status: { readyReplicas: pods.split('R').length - 1 } })),
    pods: [...pods].map((pod) => ({
      metadata: pod === 'T' ? { deletionTimestamp: '2026-01-01T00:00:00Z' } : {},
      status: { conditions: [{ type: 'Ready', status: pod === '-' ? 'False' : 'True' }] },
    })),
    configMap: { data: {} },
  };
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
  const setClusterState = (value: string): void => writeFileSync(join(root, 'etc/zlayer/cluster/CLUSTER_STATE'), value);
  mkdirSync(join(root, 'etc/zlayer/cluster'));
  setClusterState(objects.get('ConfigMap/db-cluster').data.CLUSTER_STATE);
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
  return { pod, objects, statusOf, probe, headersOf, setClusterState };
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

  for (const values of [SQLITE, ETCD, 'product=application']) {
    test(`keeps an empty pod waiting until it may form a cluster, with ${values.split(',')[0]}`, async (t) => {
      const { pod, probe, setClusterState } = await startPod(t, `${values},clusterState=existing`);
      await pod.whenPrinted(/no peer has data.*permit a new cluster/);
      assert.deepEqual(await probe(), [200, 503]);
      setClusterState('new');
      await pod.nextLine(/serve/);
      assert.deepEqual(await probe(), [200, 200]);
    });
  }

  test('without a cluster, names the values to set, and then renders the same objects once and without hooks', () => {
    const options = { cluster: null };
    assert.throws(() => render('product=sqlite', options), /set clusterState.*tokensSecret/);
    assert.throws(() => render('product=sqlite,clusterState=new', options), /set tokensSecret/);
    assert.throws(() => render(ETCD, options), /set clusterState[^;]*$/);
    for (const state of ['new', 'existing']) {
      const [first, second] = [1, 2].map(() => renderAll(`product=sqlite,${RENDERED},clusterState=${state}`, options));
      assert.deepEqual(first, second);
      assert.doesNotMatch(JSON.stringify(first), /helm.sh\/hook/);
      assert.doesNotMatch(JSON.stringify(first), /first-start/, 'a failed installation may have left a permission');
      assert.deepEqual(
        first?.filter(({ kind }) => kind === 'ConfigMap').map(({ data }) => data),
        [{ CLUSTER_STATE: state }],
      );
    }
  });

  test('permits a new cluster only in the revision that creates the StatefulSet', () => {
    const hooksOf = (values: string, options: RenderOptions): string[] =>
      renderAll(`${ETCD},${values}`, options)
        .filter(({ metadata }) => metadata.annotations?.['helm.sh/hook'])
        .map(({ kind, metadata, data }) =>
          `${metadata.annotations['helm.sh/hook'].split('-')[0]} ${kind} ${data?.CLUSTER_STATE ?? ''}`.trim(),
        )
        .sort();
    const firstStart = ['post ConfigMap', 'post Job', 'pre ConfigMap new'];
    const upgrade = (cluster: Cluster, values = 'clusterState=auto'): string[] =>
      hooksOf(values, { cluster, isUpgrade: true });
    assert.deepEqual(hooksOf('clusterState=auto', {}), firstStart);
    assert.deepEqual(upgrade({}), firstStart, 'added as a dependency');
    assert.deepEqual(upgrade(running(ETCD, '---')), [], 'all volumes lost');
    assert.deepEqual(upgrade({ configMap: { data: {} } }), [], 'the StatefulSet was deleted');
    assert.deepEqual(upgrade({ firstStart: { metadata: {} } }), [], 'disabled, and enabled again');
    const timedOut = { firstStart: { data: { CLUSTER_STATE: 'new' } } };
    assert.deepEqual(upgrade({ ...running(ETCD, '---'), ...timedOut }), []);
    assert.deepEqual(upgrade({ ...running(ETCD), ...timedOut }), ['pre ConfigMap']);
    assert.deepEqual(upgrade({ ...running(ETCD, '---'), ...timedOut }, 'clusterState=existing'), ['pre ConfigMap']);
    assert.deepEqual(hooksOf('clusterState=existing', { cluster: timedOut }), ['pre ConfigMap']);
  });

  test('has a Job that outlives Helm in every revision that leaves the permission to the first pod', () => {
    const withdraws = (values: string, cluster: Cluster): boolean => {
      const job = render(`${ETCD},${values}`, { cluster, isUpgrade: true }).get('Job/db-withdraw-1');
      return job !== undefined && job.metadata.annotations?.['helm.sh/hook'] === undefined;
    };
    const timedOut = { firstStart: { data: { CLUSTER_STATE: 'new' } } };
    assert.equal(withdraws('maintenance=false', {}), true);
    assert.equal(withdraws('maintenance=true', {}), true);
    assert.equal(withdraws('image=y', { ...running(ETCD, '---'), ...timedOut }), true);
    assert.equal(withdraws('image=y', running(ETCD)), false);
    assert.equal(withdraws('clusterState=new', {}), false);
  });

  test('lets that Job withdraw the permission once the first pod has been ready', async (t) => {
    const objects = render(`${ETCD},serviceAccountName=shop`);
    const { serviceAccountName, containers } = objects.get('Job/db-withdraw-1').spec.template.spec;
    const { subjects, roleRef } = objects.get('RoleBinding/db-withdraw');
    assert.deepEqual(subjects, [{ kind: 'ServiceAccount', name: serviceAccountName, namespace: 'shop' }]);
    const [{ resourceNames, verbs }] = objects.get(`Role/${roleRef.name}`).rules;
    assert.deepEqual([resourceNames, verbs], [['db-first-start'], ['patch']]);

    // The pod is not ready at first, and the API fails once.
    const statuses = [503, 200, 500, 200];
    const requests: string[] = [];
    const certificate = makeCertificate('api');
    const server = createTlsServer(certificate, async (request, response) => {
      requests.push([request.method, request.url, request.headers.authorization, await text(request)].join(' ').trim());
      response.writeHead(statuses.shift() ?? 500).end();
    }).listen(0, '127.0.0.1');
    t.after(() => server.close().closeAllConnections());
    await once(server, 'listening');
    const tokenFile = join(temporaryDirectory(), 'token');
    writeFileSync(tokenFile, 'secret');
    const authority = join(temporaryDirectory(), 'ca.crt');
    writeFileSync(authority, certificate.cert);
    const [, flag, program, probe, path] = containers[0].command;
    const port = String(Object(server.address()).port);
    const env = { KUBERNETES_SERVICE_HOST: '127.0.0.1', KUBERNETES_SERVICE_PORT: port, NODE_EXTRA_CA_CERTS: authority };
    const args = [flag, program, `https://127.0.0.1:${port}${new URL(probe).pathname}`, path, tokenFile];
    await promisify(execFile)(process.execPath, args, { env, signal: t.signal });
    const patch = 'PATCH /api/v1/namespaces/shop/configmaps/db-first-start Bearer secret {"data":null}';
    assert.deepEqual(requests, ['GET /readyz', 'GET /readyz', patch, patch]);
  });

  test('warns in its notes only while clusterState is new', () => {
    const warns = (values: string): boolean =>
      render(`${ETCD},${values}`, { hasNotes: true }).get('Notes/db').text.includes('clusterState=existing');
    assert.deepEqual(['clusterState=new', 'maintenance=true'].map(warns), [true, false]);
  });

  test('gives two dependencies of one parent their own names and selectors, and can be disabled', () => {
    const options = { cluster: null, aliases: ['orders', 'users'] };
    const objects = renderAll(`product=sqlite,${RENDERED},enabled=true`, options);
    assert.equal(new Set(objects.map(({ kind, metadata }) => kind + metadata.name)).size, objects.length);
    assert.deepEqual(
      objects
        .filter(({ kind }) => kind === 'StatefulSet')
        .map(({ metadata, spec }) => [metadata.name, ...Object.values(spec.selector.matchLabels)]),
      [
        ['db-orders', 'orders', 'db'],
        ['db-users', 'users', 'db'],
      ],
    );
    assert.doesNotMatch(JSON.stringify(objects), /"db-(peers|cluster|0)/);
    assert.deepEqual(renderAll('product=sqlite,enabled=false', { cluster: null }), []);
    assert.doesNotMatch(JSON.stringify(renderAll('product=sqlite,fullnameOverride=other')), /"db-|"name":"db"/);
  });

  test('keeps the names and selectors of an installation, or refuses the upgrade', () => {
    const labels = { 'app.kubernetes.io/name': 'zlayer', 'app.kubernetes.io/instance': 'db' };
    assert.deepEqual(render(ETCD).get('StatefulSet/db').spec.selector.matchLabels, labels);
    const metadata = { name: 'db', labels, annotations: { 'zlayer/product': 'etcd', 'zlayer/peers': '3' } };
    const options = { cluster: { statefulSets: [{ metadata, spec: { replicas: 3 } }] }, isUpgrade: true };
    const advice = /set fullnameOverride=db and nameOverride=zlayer/;
    assert.ok(render(ETCD, options).has('StatefulSet/db'));
    assert.throws(() => render(`${ETCD},fullnameOverride=other`, options), advice);
    assert.throws(() => render(ETCD, { ...options, aliases: ['keys'] }), advice);
    assert.ok(
      render(`${ETCD},fullnameOverride=db,nameOverride=zlayer`, { ...options, aliases: ['keys'] }).has(
        'StatefulSet/db',
      ),
    );
  });

  test('renders without the values that release 0.1.0 lacks, as after --reuse-values', () => {
    const added =
      'enabled nameOverride fullnameOverride allowDowntimeInRevision migrationToken service affinity topologySpreadConstraints podLabels priorityClassName';
    const values = `${SQLITE},${added.split(' ').map((name) => `${name}=null`)}`;
    const options = { cluster: running(SQLITE), isUpgrade: true };
    assert.deepEqual(render(values, options).get('StatefulSet/db'), render(SQLITE, options).get('StatefulSet/db'));
  });

  test('passes on the usual settings of pods and of the Service', () => {
    const objects = render(
      `${SQLITE},podLabels.team=a,priorityClassName=high,requireSpread=true,affinity.nodeAffinity.x=1,` +
        'service.type=NodePort,service.port=80,service.annotations.a=b',
    );
    const { metadata, spec } = objects.get('StatefulSet/db').spec.template;
    assert.deepEqual([metadata.labels.team, spec.priorityClassName], ['a', 'high']);
    assert.deepEqual(Object.keys(spec.affinity), ['nodeAffinity', 'podAntiAffinity']);
    assert.equal(spec.affinity.podAntiAffinity.requiredDuringSchedulingIgnoredDuringExecution.length, 1);
    assert.equal(spec.topologySpreadConstraints[0].whenUnsatisfiable, 'ScheduleAnyway');
    const service = objects.get('Service/db');
    assert.deepEqual([service.spec.type, service.metadata.annotations], ['NodePort', { a: 'b' }]);
    assert.deepEqual(service.spec.ports, [{ name: 'client', port: 80, targetPort: 'client', appProtocol: 'http' }]);
    assert.deepEqual(objects.get('Service/db-peers').spec.ports.at(-1), {
      name: 'peer',
      port: 9000,
      appProtocol: 'tcp',
    });
    const spread = render(`${SQLITE},topologySpreadConstraints[0].topologyKey=rack`).get('StatefulSet/db').spec;
    assert.deepEqual(spread.template.spec.topologySpreadConstraints, [
      { topologyKey: 'rack', labelSelector: spread.selector },
    ]);
  });

  test('refuses an upgrade that would stop a pod while another is down', () => {
    const upgrade = (pods: string, values = 'image=y') =>
      render(`${ETCD},${values}`, { cluster: running(ETCD, pods), isUpgrade: true });
    assert.throws(() => upgrade('-RR'), /db-0 is not ready.*set allowDowntimeInRevision=1/);
    assert.throws(() => upgrade('R-R', 'image=y,allowDowntimeInRevision=7'), /db-1 is not ready/);
    assert.throws(() => upgrade('TRR'), /db-0 is not ready/);
    assert.ok(upgrade('-RR', 'image=y,allowDowntimeInRevision=1'));
    assert.ok(upgrade('-RR', 'replicas=4'), 'no pod is replaced');
    assert.ok(upgrade('RR-'), 'the correction of a broken release');
    assert.ok(upgrade('---'), 'the correction of a first installation');
    assert.throws(
      () => upgrade('RRR', 'storage.size=20Gi'),
      /kubectl patch pvc.*data-db-2.*20Gi.*\n.*--cascade=orphan/,
    );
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
    assert.throws(() => render('product=sqlite,tlsSecret= '), /tlsSecret.*does not match pattern/i);
    assert.throws(() => render('product=etcd'), /etcd requires tlsSecret/);
    assert.throws(() => render('product=groups,backup.url=s3://a/b'), /only for the product sqlite/);
    assert.throws(() => render('product=sqlite,backup.endpoint=http://a'), /requires backup.url/);
    assert.throws(() => render('product=sqlite,terminationGracePeriodSeconds=30'), /at least 40/);
    assert.throws(() => render('product=sqlite,replicaCount=5'), /schema/);
  });
});
