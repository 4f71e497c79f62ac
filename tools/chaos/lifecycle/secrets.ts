/** The Secrets of a release, and their rotation as docs/operations/security.md describes it. */
import { randomUUID } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { runProgram } from '../support/launch.ts';
import { NAMESPACE, type Variables } from './chart.ts';

/** The files of the Secrets `tokens` and `tls`. */
export type Secrets = Readonly<Record<string, Variables>>;

const TOKENS = ['peer', 'operator', 'application', 'prometheus'];

/** Creates tokens, an authority, and a certificate for the pods of the release. */
export async function createSecrets(release: string, scratchDirectory: string): Promise<Secrets> {
  const path = (name: string): string => join(scratchDirectory, name);
  const issue = (name: string, ...flags: string[]): Promise<string> =>
    runProgram('openssl', [
      ...'req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc -days 365'.split(' '),
      ...['-subj', `/CN=${randomUUID()}`, '-keyout', path(`${name}.key`), '-out', path(`${name}.crt`), ...flags],
    ]);
  await issue('ca');
  await issue(
    'tls',
    ...['-CA', path('ca.crt'), '-CAkey', path('ca.key'), '-addext', 'basicConstraints=CA:FALSE'],
    ...['-addext', `subjectAltName=DNS:*.${release}-peers.${NAMESPACE}.svc`],
  );
  return {
    tokens: Object.fromEntries(TOKENS.map((name) => [name, `${randomUUID()}\n`])),
    tls: Object.fromEntries(['ca.crt', 'tls.crt', 'tls.key'].map((name) => [name, readFileSync(path(name), 'utf8')])),
  };
}

/** Returns the contents of the Secrets in each phase of a rotation. */
export function rotationPhases(previous: Secrets, next: Secrets): readonly Secrets[] {
  return [alsoAccepting(previous, next), alsoAccepting(next, previous), next];
}

function alsoAccepting(used: Secrets, accepted: Secrets): Secrets {
  const both = (secret: string, file: string): string => `${used[secret]?.[file]}${accepted[secret]?.[file]}`;
  return {
    tokens: Object.fromEntries(TOKENS.map((name) => [name, both('tokens', name)])),
    tls: { ...used['tls'], 'ca.crt': both('tls', 'ca.crt') },
  };
}
