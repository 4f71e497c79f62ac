/** Reads the flags with which a command line reaches a node. */
import { mixedChainsProblem } from '../adapters/network/http/partial-chains.ts';
import { readPemFile } from '../adapters/network/http/pem.ts';
import { readTokenFile } from '../adapters/network/http/token-file.ts';

/** The flags for the credentials of a connection, each with its line of help. */
export const CREDENTIAL_FLAGS: readonly (readonly [flag: string, help: string])[] = [
  ['--token-file <file>', 'a file whose first token is used'],
  ['--ca <file>', 'for https: the certificate authority of the nodes (PEM)'],
  ['--cert <file>', 'for https: a client certificate (PEM)'],
  ['--key <file>', "for https: the client certificate's private key (PEM)"],
];

/** The values of `--url` and of `CREDENTIAL_FLAGS`. */
export interface ConnectionOptions {
  readonly url: string;
  readonly tokenFile?: string;
  readonly ca?: string;
  readonly cert?: string;
  readonly key?: string;
}

/** The contents of the files `--ca`, `--cert` and `--key`. */
type Certificates = Partial<Record<'ca' | 'cert' | 'key', string>>;

export interface Connection {
  readonly url: URL;
  readonly token: string | null;
  readonly certificates: Certificates;
}

type ToError = (problem: string) => Error;

/**
 * Parses the URL and reads the credential files.
 * @throws the result of `toUsageError` if the options are inconsistent
 */
export function parseConnection(options: ConnectionOptions, toUsageError: ToError): Connection {
  const given = options.url.trim();
  const url = URL.parse(/^https?:\/\//i.test(given) ? given : `http://${given}`);
  if (url === null) {
    throw toUsageError(`--url must be a URL such as http://10.0.0.1:9000`);
  }
  const [token = null] = options.tokenFile === undefined ? [] : readTokenFile('--token-file', options.tokenFile);
  return { url, token, certificates: readCertificates(options, url, toUsageError) };
}

function readCertificates(options: ConnectionOptions, url: URL, toUsageError: ToError): Certificates {
  const names = (['ca', 'cert', 'key'] as const).filter((name) => options[name] !== undefined);
  if (names.length > 0 && url.protocol !== 'https:') {
    throw toUsageError(`--${names[0]} requires a --url that starts with https://`);
  }
  if (names.includes('cert') !== names.includes('key')) {
    throw toUsageError('--cert and --key must be used together');
  }
  const read = names.map((name) => [name, readPemFile(`--${name}`, options[name] ?? '', name)] as const);
  const certificates: Certificates = Object.fromEntries(read);
  const problem = mixedChainsProblem(certificates);
  if (problem !== null) {
    throw toUsageError(`--ca ${problem}`);
  }
  return certificates;
}
