/** The product `etcd`, through its JSON gateway and `etcdctl`. It always has TLS, because it has no other secret. */
import assert from 'node:assert/strict';
import { eventually } from '../support/failure.ts';
import { BACKUP, fetchBackup, operate, type Product, restoreVolumes } from './product.ts';
import { READY_TIMEOUT_MS, type Release } from './release.ts';

const LIST_PAUSE_MS = 5000;

export const etcd: Product = {
  groupCount: 1,
  // A write that may have been applied has FAILED_PRECONDITION, which is 400.
  safeStatuses: [503, 504],
  hasClientTls: true,
  values: (_, isFailing) => ({
    tlsSecret: 'tls',
    etcd: { clientTlsSecret: 'tls' },
    env: [
      // etcd's defaults are too short for a busy machine.
      { name: 'ETCD_HEARTBEAT_INTERVAL', value: '300' },
      { name: 'ETCD_ELECTION_TIMEOUT', value: '2000' },
      ...(isFailing ? [{ name: 'ETCD_INITIAL_CLUSTER_TOKEN', value: 'another-cluster' }] : []),
    ],
  }),
  write: (post, _, id) => post('/v3/kv/put', { key: btoa(`${id}`) }),
  async read(post) {
    const all = { key: btoa('\0'), range_end: btoa('\0') };
    const { kvs = [] } = await post<{ kvs?: { key: string; version: string }[] }>('/v3/kv/range', all);
    return kvs.flatMap(({ key, version }) => Array(Number(version)).fill(Number(atob(key))));
  },
  async scale(release, replicas) {
    for (let ordinal = release.pods.length; ordinal < replicas; ordinal += 1) {
      const url = `https://${release.hostNameOf(ordinal)}:2380`;
      await etcdctl(release, `member add ${release.name}-${ordinal} --peer-urls ${url}`);
      await release.upgrade({ replicas: ordinal + 1 });
      await release.untilReady();
    }
    for (let ordinal = release.pods.length - 1; ordinal >= replicas; ordinal -= 1) {
      release.pod(ordinal).mayExit = true;
      await etcdctl(release, `member remove ${(await findMember(release, ordinal)).id}`);
      await release.upgrade({ replicas: ordinal });
    }
  },
  async afterLostVolume(release, ordinal) {
    const findLearner = async (): Promise<string> => {
      const { id, isLearner } = await findMember(release, ordinal);
      return isLearner ? id : assert.fail(`member ${id} is not a learner`);
    };
    const id = await eventually(findLearner, READY_TIMEOUT_MS, LIST_PAUSE_MS);
    await etcdctl(release, `member promote ${id}`);
  },
  backUp: (release, to) => fetchBackup(release, to, () => etcdctl(release, `snapshot save ${BACKUP}`)),
  async restore(release, from) {
    await release.install({ maintenance: true, replicas: 1, peers: 1 });
    await restoreVolumes(release, from, [0], `zlayer-etcd snapshot restore ${BACKUP}`);
    await etcd.scale(release, 3);
  },
};

function etcdctl(release: Release, command: string): Promise<string> {
  const { hostName } = release.pods.find(({ isReady }) => isReady) ?? release.pod(0);
  const folder = '/etc/zlayer/client-tls';
  const tls = `--cacert ${folder}/ca.crt --cert ${folder}/tls.crt --key ${folder}/tls.key`;
  return operate(release, `etcdctl --endpoints ${hostName}:2379 ${tls} --command-timeout 30s ${command}`);
}

async function findMember(release: Release, ordinal: number): Promise<{ id: string; isLearner: boolean }> {
  const list = await etcdctl(release, 'member list');
  const line = list.split('\n').find((other) => other.includes(release.hostNameOf(ordinal)));
  assert.ok(line !== undefined, `pod ${ordinal} is not among the members: ${list}`);
  return { id: line.slice(0, line.indexOf(',')), isLearner: line.endsWith('true') };
}
