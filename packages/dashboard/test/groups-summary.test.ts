/** The verdict on the groups. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { GroupsStatus, HostStatus } from 'zlayer-groups';
import { summarizeGroups } from '../src/groups-summary.ts';
import { moreSerious } from '../src/summary.ts';

function verdictOf(given: Partial<GroupsStatus>): string {
  const calm = { needsCatalogueVoters: false, unavailableCount: 0, underReplicatedCount: 0, stuckCount: 0 };
  // Safe: the summary reads no other fields.
  const status = { health: 'healthy', hosts: [], hasCatalogueLeader: true, ...calm, ...given } as GroupsStatus;
  const { level, title, advice } = summarizeGroups(status);
  return `${level} ${title}. ${advice}`;
}

function withAbsent(given: Partial<HostStatus>): string {
  const state = { isVoter: false, isReachable: false, hasSpace: true, isDraining: false, load: null, error: null };
  const host = { id: 4, address: 'h4:1', zone: null, versions: {}, replicaCount: 9, ...state, ...given };
  return verdictOf({ health: 'degraded', hosts: [host] });
}

test('the title counts the groups that have the most serious problem', () => {
  assert.match(verdictOf({}), /^good Groups: healthy\. Every host responds\.$/);
  assert.match(verdictOf({ stuckCount: 2 }), /^risk Groups: 2 stuck/);
  assert.match(verdictOf({ health: 'degraded', underReplicatedCount: 292 }), /^risk Groups: 292 under-replicated/);
  assert.match(verdictOf({ health: 'unavailable', unavailableCount: 1, stuckCount: 2 }), /^bad Groups: 1 unavailable/);
});

test('the advice on an absent host names only the steps that are left', () => {
  assert.match(withAbsent({}), /restart it\. .* add a new host, and then run `zlayer-consensus groups remove --id 4`/);
  assert.match(withAbsent({ isDraining: true }), /is being drained of 9 replicas\.$/);
  assert.match(withAbsent({ isDraining: true, replicaCount: 0 }), /is drained\. .* groups remove --id 4`\.$/);
  assert.match(withAbsent({ address: null }), /Host 4 was removed, .* replace 9 replicas/);
  assert.doesNotMatch(withAbsent({ address: null }), /restart|drain/);
});

test('the tab shows the more serious of two verdicts', () => {
  const unknown = summarizeGroups('no response');
  assert.equal(moreSerious(unknown, { level: 'good', title: 'Healthy', advice: '' }), unknown);
  assert.equal(moreSerious(unknown, { level: 'bad', title: 'No leader', advice: '' }).title, 'No leader');
});
