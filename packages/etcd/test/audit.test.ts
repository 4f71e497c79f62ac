/** A client cannot keep its administrative call, or its address, out of the audit log by disconnecting. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { StatusError, status } from '../src/grpc/status.ts';
import { AuditLog } from '../src/member/auth/audit-log.ts';
import { NO_AUTH } from '../src/member/auth/auth-state.ts';
import { OWN_TOKENS } from '../src/member/auth/tokens.ts';
import { guardService } from '../src/services/guard.ts';
import { unary } from '../src/services/methods.ts';

/** Starts a call, disconnects its client, and then delivers `messages`. Resolves with the lines that were logged. */
async function linesOf(method: string, handle: () => object, messages: readonly object[]): Promise<readonly string[]> {
  const lines: string[] = [];
  const log = (_fields: object, line: string): void => void lines.push(line);
  const audit = new AuditLog({ debug: log, info: log, warn: log, error: log });
  // Safe: while authentication is disabled, the guard uses no other part of the member.
  const member = { setting: () => NO_AUTH, state: { settingsVersion: 0 } } as never;
  const deps = { member, audit, tokens: OWN_TOKENS, acceptsCertificates: false };
  const handler = guardService(deps, 'etcdserverpb.Auth', { [method]: unary(handle) })[method] ?? assert.fail();
  const ended = Promise.withResolvers<void>();
  const call = {
    headers: {},
    hasEnded: false,
    remoteAddress: (): string => (call.hasEnded ? 'unknown' : '192.0.2.1'),
    certificateName: () => null,
    send: () => undefined,
    whenWritable: () => Promise.resolve(),
    end: () => ended.resolve(),
    fail: () => ended.resolve(),
  };
  const listener = handler(call);
  call.hasEnded = true;
  for (const message of messages) {
    listener.onMessage(message);
    await ended.promise;
  }
  return lines;
}

test('logs an administrative call whose client has disconnected, and only the message that is executed', async () => {
  assert.deepEqual(await linesOf('RoleAdd', () => ({}), [{ name: 'first' }, { name: 'ignored' }]), [
    '"anonymous" at 192.0.2.1 requested RoleAdd {"name":"first"}',
    'RoleAdd {"name":"first"}, requested by "anonymous" at 192.0.2.1, ended with OK',
  ]);
});

test('logs the address of a rejected client that has disconnected', async () => {
  const reject = (): never => {
    throw new StatusError(status.INVALID_ARGUMENT, 'wrong password');
  };
  assert.deepEqual(await linesOf('Authenticate', reject, [{}]), [
    'rejected Authenticate from 192.0.2.1: wrong password',
  ]);
});
