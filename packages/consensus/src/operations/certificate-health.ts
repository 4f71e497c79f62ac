/** Reports a node's certificate as a health warning if it is wrong or expires soon, and its expiry as a metric. */

import type { TlsRotation, Validity } from '../adapters/network/http/tls.ts';
import { type MetricSpec, one } from '../base/telemetry/metric-spec.ts';
import type { NodeHandle } from '../node/handles/node-handle.ts';

const DAY_MS = 86_400_000;

const WARNING_MS = 14 * DAY_MS;

/**
 * The warning begins when this share of a certificate's lifetime is left, if that is less than `WARNING_MS`. Tools
 * usually renew when a third is left, so a short-lived certificate causes no warning unless its renewal is overdue.
 */
const WARNING_SHARE = 0.1;

/** @param daysLeft - Returns `null` if the node has no certificate. */
export function certificateMetric(daysLeft: () => number | null): MetricSpec {
  return {
    name: 'certificate.remaining_days',
    type: 'gauge',
    unit: '{day}',
    description: "The days until the node's TLS certificate or its authority expires.",
    read: () => one(daysLeft()),
    neutral: (_sample, lastValue) => lastValue,
  };
}

/** Adds the metric to the node. Returns a function that updates the health warnings; call it periodically. */
export function watchCertificate(node: NodeHandle, tls: Pick<TlsRotation, 'validity' | 'problem'>): () => void {
  const { env, health } = node;
  const daysLeft = (): number | null => {
    if (tls.validity === null) {
      return null;
    }
    const leftMs = tls.validity.toMs - env.clock.wallMs();
    return leftMs / DAY_MS;
  };
  node.extend({ metrics: [certificateMetric(daysLeft)] });
  return () => {
    const { validity, problem } = tls;
    if (problem === null) {
      health.withdraw('CERTIFICATE_INVALID');
    } else {
      health.state('CERTIFICATE_INVALID', problem);
    }
    if (validity === null || validity.toMs - env.clock.wallMs() >= warningMsOf(validity)) {
      health.withdraw('CERTIFICATE_EXPIRING');
      return;
    }
    const time = new Date(validity.toMs).toISOString();
    health.state('CERTIFICATE_EXPIRING', `the TLS certificate or its authority is valid only until ${time}: renew it`);
  };
}

function warningMsOf({ fromMs, toMs }: Validity): number {
  return Math.min(WARNING_MS, WARNING_SHARE * (toMs - fromMs));
}
