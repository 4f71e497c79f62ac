/** Reports when a node's certificate expires, as a metric and as a health warning. */

import type { Validity } from '../../adapters/network/http/tls.ts';
import type { Runtime } from '../../node/runtime/runtime.ts';

const DAY_MS = 86_400_000;

const WARNING_MS = 14 * DAY_MS;

/** Tools renew a certificate when a third of its lifetime is left, so a short-lived one must be well past that. */
const WARNING_SHARE = 0.1;

export function reportExpiry({ env, health, registry }: Runtime, validity: Validity | null): void {
  const leftMs = validity === null ? null : validity.toMs - env.clock.wallMs();
  registry.certificateDays = leftMs === null ? null : leftMs / DAY_MS;
  if (validity === null || leftMs === null) {
    health.withdraw('CERTIFICATE_EXPIRING');
  } else if (leftMs < Math.min(WARNING_MS, WARNING_SHARE * (validity.toMs - validity.fromMs))) {
    const time = new Date(validity.toMs).toISOString();
    health.state('CERTIFICATE_EXPIRING', `the TLS certificate or its authority is valid only until ${time}: renew it`);
  } else {
    health.withdraw('CERTIFICATE_EXPIRING');
  }
}
