/** The library speaks to programmers, of nodes with numbers. Whoever runs an etcd knows names, flags and etcdctl. */
import type { EtcdOptions } from '../options.ts';
import { memberIdOf } from './member-id.ts';

/** By a word of the library's advice; the first that fits. */
const CURES = [
  ['removeMember(', 'etcdctl member remove, etcdctl member add, then start it with --initial-cluster-state existing'],
  ['addVoter(', 'etcdctl member add, then start it with --initial-cluster-state existing'],
  ['authToken', 'all members need the same --initial-cluster-token'],
  ['clusterName', 'that name is --initial-cluster-token'],
  ['configuration: address', 'that is its URL for peers, in --initial-cluster or --initial-advertise-peer-urls'],
] as const;

/**
 * A refused change of the members, for a client: ids as etcd shows them, and no `force`, which its API lacks. From the
 * leader only the words arrive; there an id is the one number that is longer than a port.
 */
export function inEtcdctlWords(message: string): string {
  return message.replace(/; with 'force' .*/, '').replaceAll(/\b\d{6,}\b/g, (id) => BigInt(id).toString(16));
}

export function inEtcdWords(message: string, { name: own = 'default', initialCluster = {} }: EtcdOptions): string {
  const names = [own, ...Object.keys(initialCluster)];
  const named = names.reduce((text, name) => text.replaceAll(`${memberIdOf(name)}`, () => name), message);
  const [, cure] = CURES.find(([word]) => message.includes(word)) ?? [];
  return cure === undefined ? named : `${named} (here: ${cure})`;
}
