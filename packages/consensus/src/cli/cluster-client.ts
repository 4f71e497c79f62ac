/**
 * Asks a running node over HTTP, as a person could: that works with a `readToken`, and at an `operationsAddress`. Programs
 * have `zlayer-consensus/client`.
 */
import { readFile } from 'node:fs/promises';
import { ConsensusError, ERROR_CODES, type ErrorCode, IndeterminateError } from '../index.ts';
import { backgroundTimers, systemTimers } from '../system/system-ports.ts';
import type { ClusterStatus, StatusUpdate } from '../telemetry/index.ts';
import { type Arguments, type OptionSpec, UsageError } from './arguments.ts';
import { askNode, type Certificates, type NodeRequest } from './ask-node.ts';

/** Of all commands for running clusters. */
export const CLUSTER_OPTIONS: readonly OptionSpec[] = Object.freeze([
  { name: 'url', value: 'URL', text: 'where any node of the cluster is, as http://10.0.0.1:9000' },
  { name: 'token-file', value: 'FILE', text: 'holds the authToken of the cluster on its first line' },
  { name: 'ca', value: 'FILE', text: 'for https, in PEM: who signed the certificates of the nodes' },
  { name: 'cert', value: 'FILE', text: 'to be shown to nodes that ask for a certificate' },
  { name: 'key', value: 'FILE', text: 'its key' },
]);

type Asked = Partial<Pick<NodeRequest, 'method' | 'body' | 'silenceMs' | 'signal'>>;

/** A process that stands still takes connections, and answers none. */
export const SILENCE_MS = 10_000;

/** Beyond the time that a node was given, for its own answer, which says more. */
const MARGIN_MS = 2000;

/** What a node answered instead of doing it. */
interface Failure {
  readonly code?: string;
  readonly message: string;
}

export class ClusterClient {
  readonly #url: URL;
  readonly #headers: Readonly<Record<string, string>>;
  readonly #certificates: Certificates;
  readonly #signal: AbortSignal | undefined;

  private constructor(url: URL, token: string | null, certificates: Certificates, signal: AbortSignal | undefined) {
    this.#url = url;
    this.#headers = token === null ? {} : { authorization: `Bearer ${token}` };
    this.#certificates = certificates;
    this.#signal = signal;
  }

  /** @throws UsageError */
  static async open(args: Arguments, signal: AbortSignal | undefined): Promise<ClusterClient> {
    args.none();
    return await ClusterClient.fromOptions(args, signal);
  }

  /** Like `open`, for a command that also takes positional arguments. */
  static async fromOptions(args: Arguments, signal: AbortSignal | undefined): Promise<ClusterClient> {
    const given = args.required('url', 'where a node of the cluster is, as http://10.0.0.1:9000');
    const url = URL.parse(/^https?:\/\//.test(given) ? given : `http://${given}`);
    if (url === null) {
      throw new UsageError(`--url must be as http://10.0.0.1:9000, not '${given}'`);
    }
    const file = args.text('token-file');
    const [token = ''] = file === undefined ? [] : (await readFile(file, 'utf8')).split('\n');
    if (file !== undefined && token.trim() === '') {
      throw new UsageError(`--token-file ${file} has no token on its first line`);
    }
    const certificates = await readCertificates(args, url);
    return new ClusterClient(url, file === undefined ? null : token.trim(), certificates, signal);
  }

  /** As the leader sees it, if it can be asked: it alone knows how far the others are. */
  async status(silenceMs: number = SILENCE_MS): Promise<ClusterStatus> {
    const status = (await this.#ask(this.#url, 'status', { silenceMs })) as ClusterStatus;
    if (status.leader === null || status.leader.id === status.nodeId) {
      return status;
    }
    const leader = this.#at(status.leader.address);
    return await this.#ask(leader, 'status', { silenceMs }).then(
      (seen) => seen as ClusterStatus,
      () => status,
    );
  }

  /**
   * Has the node do it, or the leader through it if only that one can.
   * @throws IndeterminateError when the node was asked, and its answer does not come
   */
  async act(name: string, request: object, timeoutMs?: number): Promise<void> {
    const limitMs = (timeoutMs ?? Number.POSITIVE_INFINITY) + MARGIN_MS;
    // A node that stands still must not do it when it wakes, hours later.
    await this.#ask(this.#url, 'status', { silenceMs: Math.min(limitMs, SILENCE_MS) });
    const ending = new AbortController();
    const signal = AbortSignal.any([ending.signal, ...(this.#signal ? [this.#signal] : [])]);
    const giveUp = (reason: string): void => ending.abort(new Error(reason));
    const deadline = systemTimers.setTimer(limitMs, () => giveUp(`no answer within ${limitMs} ms`));
    // Only the node knows how long an action may take by default: it is waited for as long as it answers.
    const lookLater = (): { cancel(): void } =>
      backgroundTimers.setTimer(SILENCE_MS, () => {
        this.#ask(this.#url, 'status', { signal }).then(
          () => {
            look = lookLater();
          },
          () => giveUp('it answers no more'),
        );
      });
    let look = lookLater();
    try {
      const body = JSON.stringify({ ...request, timeoutMs });
      await this.#ask(this.#url, `actions/${name}`, { method: 'POST', silenceMs: 0, body, signal });
    } finally {
      deadline.cancel();
      look.cancel();
      ending.abort();
    }
  }

  /** Until the node stops. */
  async *watch(): AsyncGenerator<StatusUpdate> {
    const { body } = await this.#fetch(this.#url, 'watch', { silenceMs: 0 });
    let rest = '';
    for await (const chunk of (body ?? new ReadableStream()).pipeThrough(new TextDecoderStream())) {
      const lines = (rest + chunk).split('\n');
      rest = lines.pop() ?? '';
      for (const line of lines) {
        yield JSON.parse(line) as StatusUpdate;
      }
    }
  }

  #at(address: string): URL {
    return new URL(`${this.#url.protocol}//${address}`);
  }

  async #ask(url: URL, path: string, options: Asked = {}): Promise<unknown> {
    return await (await this.#fetch(url, path, options)).json();
  }

  async #fetch(url: URL, path: string, options: Asked): Promise<Response> {
    const response = await askNode(new URL(`/raft/${path}`, url), {
      silenceMs: SILENCE_MS,
      signal: this.#signal,
      ...options,
      headers: this.#headers,
      certificates: this.#certificates,
    }).catch((error: unknown) => {
      const reason: unknown = options.signal?.reason ?? error;
      const cause = reason instanceof Error ? reason.message : String(reason);
      if (options.method === 'POST') {
        throw new IndeterminateError(`${url.host} was asked (${cause}), and may still do it: look with status`);
      }
      throw new ConsensusError('UNREACHABLE', `${url.host} can't be asked (${cause}): name a node that runs`);
    });
    if (response.ok) {
      return response;
    }
    const { error } = (await response.json().catch(() => ({}))) as { readonly error?: Failure };
    const cure = cureOf(response.status, 'authorization' in this.#headers);
    const message = error?.message ?? `status ${response.status}; is it a node of zlayer-consensus?`;
    const text = `${url.host}: ${message}${cure}`;
    throw isErrorCode(error?.code) ? new ConsensusError(error.code, text) : new Error(text);
  }
}

/** A node does not say what is wrong with a credential; the caller knows what it sent. */
function cureOf(status: number, hasToken: boolean): string {
  if (status === 401) {
    return hasToken ? ': the node does not know the token in --token-file' : ': give --token-file, or --cert and --key';
  }
  if (status === 403) {
    const who = hasToken ? 'with this token' : 'without a token';
    return `: ${who} one can only look; the nodes need an authToken, and --token-file must hold it`;
  }
  return '';
}

async function readCertificates(args: Arguments, url: URL): Promise<Certificates> {
  const names = (['ca', 'cert', 'key'] as const).filter((name) => args.has(name));
  if (names.length > 0 && url.protocol !== 'https:') {
    throw new UsageError(`--${names[0]} is for an --url that begins with https://`);
  }
  if (names.includes('cert') !== names.includes('key')) {
    throw new UsageError('--cert and --key belong together');
  }
  const read = names.map(async (name) => [name, await readFile(args.text(name) ?? '', 'utf8')] as const);
  return Object.fromEntries(await Promise.all(read));
}

function isErrorCode(code: string | undefined): code is ErrorCode {
  return code !== undefined && Object.hasOwn(ERROR_CODES, code);
}
