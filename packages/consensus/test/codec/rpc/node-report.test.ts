import assert from 'node:assert/strict';
import { test } from 'node:test';
import { fromWireReport, type NodeReport, toWireReport } from '../../../src/codec/rpc/node-report.ts';

function reportOf(standing: 'trusted' | 'split' | 'fenced', origin: 'own' | 'copy'): NodeReport {
  const reasons = standing === 'split' ? [{ code: 'STATES_DIFFER', message: '' }] : [];
  const disk = { freeDiskBytes: null, usedDiskBytes: null };
  return {
    ...{ term: 1, hasDiskSpace: true, appliedIndex: 1, applyLoad: 0, isFarBehind: false, maxVersion: 1 },
    ...{ leaderPriority: 1, mayLead: true, autoPromote: true, drain: 'none', checksums: [] },
    verdict: { standing: { type: standing }, origin: { type: origin } },
    details: { libraryVersion: '0.2.0', reasons, ...disk, snapshotIndex: 0, latencyCounts: [] },
  };
}

test('a report carries the verdict in both protocol versions', () => {
  const serving = (['trusted', 'split'] as const).flatMap((type) => [reportOf(type, 'own'), reportOf(type, 'copy')]);
  for (const report of [...serving, reportOf('fenced', 'own')]) {
    for (const version of [2, 3]) {
      assert.deepEqual(fromWireReport(toWireReport(version, report)).verdict, report.verdict);
    }
  }
});

test('since version 3, a split does not depend on the health reasons', () => {
  const report = { ...reportOf('split', 'own'), details: undefined };
  assert.deepEqual(fromWireReport(toWireReport(3, report)).verdict, report.verdict);
});
