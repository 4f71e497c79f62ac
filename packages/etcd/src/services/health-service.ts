/**
 * `grpc.health.v1.Health`. As in etcd, only the empty service name is known, and a member is serving as long as it
 * runs, with or without a quorum.
 */
import { once } from 'node:events';
import type { Service } from '../grpc/grpc-server.ts';
import { StatusError, status } from '../grpc/status.ts';
import type { Member } from '../member/member.ts';
import { stream, unary } from './methods.ts';

interface HealthCheckMessage {
  readonly service: string;
}

export function healthService({ node }: Member): Service {
  const servingStatus = (): string => (node.signal.aborted ? 'NOT_SERVING' : 'SERVING');
  return {
    Check: unary(({ service }: HealthCheckMessage) => {
      if (service !== '') {
        throw new StatusError(status.NOT_FOUND, 'unknown service');
      }
      return { status: servingStatus() };
    }),
    Watch: stream(async function* ({ service }: HealthCheckMessage, signal) {
      yield { status: service === '' ? servingStatus() : 'SERVICE_UNKNOWN' };
      const ended = AbortSignal.any([signal, node.signal]);
      if (!ended.aborted) {
        await once(ended, 'abort');
      }
      yield { status: service === '' ? servingStatus() : 'SERVICE_UNKNOWN' };
    }),
  };
}
