/** One `Watch.Watch` call that records the responses of each watch. */
import type { ClientDuplexStream } from '@grpc/grpc-js';
import type { ApiClient } from './api-client.ts';

/** The fields of a response or of one of its events. */
export interface Seen {
  readonly watchId: bigint;
  readonly [field: string]: unknown;
}

interface Message {
  readonly header: unknown;
  readonly watchId: bigint;
  readonly fragment: boolean;
  readonly events: readonly { readonly kv: { readonly modRevision: bigint } }[];
}

export class WatchCall {
  /** Keyed by watch ID and flattened, because servers may group events into responses differently. */
  readonly seen: Map<bigint, Seen[]> = new Map<bigint, Seen[]>();
  /** The `fragment` flag of each response with events. */
  readonly areFragments: boolean[] = [];
  readonly #stream: ClientDuplexStream<object, object>;
  #onSeen: () => void = () => undefined;

  constructor(client: ApiClient) {
    this.#stream = client.openStream('Watch.Watch');
    // Ending the call is not a failure.
    this.#stream.on('error', () => undefined);
    // Safe: this is the response type of the method.
    this.#stream.on('data', (message) => this.#add(message as Message));
  }

  send(...messages: readonly object[]): void {
    for (const message of messages) {
      this.#stream.write(message);
    }
  }

  /** Half-closes the call. The watches continue. */
  closeSend(): void {
    this.#stream.end();
  }

  /** Resolves when a response or event with these fields has been received. */
  async whenSeen(wanted: Seen): Promise<void> {
    const isWanted = (each: Seen) => Object.entries(wanted).every(([field, value]) => each[field] === value);
    while (this.seen.get(wanted.watchId)?.some(isWanted) !== true) {
      await new Promise<void>((resolve) => {
        this.#onSeen = resolve;
      });
    }
  }

  end(): void {
    this.#stream.cancel();
  }

  #add({ header, events, ...rest }: Message): void {
    const { watchId } = rest;
    if (events.length > 0) {
      this.areFragments.push(rest.fragment);
    }
    const found =
      events.length === 0 ? [rest] : events.map((event) => ({ watchId, ...event, modRevision: event.kv.modRevision }));
    this.seen.set(watchId, [...(this.seen.get(watchId) ?? []), ...found]);
    this.#onSeen();
  }
}
