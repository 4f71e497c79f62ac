/** A call of `Watch.Watch`, and what it has seen of each watch. */
import type { ClientDuplexStream } from '@grpc/grpc-js';
import type { ApiClient } from './api-client.ts';

/** Of an answer, or of one of its events. */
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

export class WatchTalk {
  /** By watch. How changes are put together into answers is up to the server. */
  readonly seen: Map<bigint, Seen[]> = new Map<bigint, Seen[]>();
  /** For each message with events: does the next one continue it? */
  readonly areFragments: boolean[] = [];
  readonly #stream: ClientDuplexStream<object, object>;
  #onSeen: () => void = () => undefined;

  constructor(client: ApiClient) {
    this.#stream = client.talk('Watch.Watch');
    // Its end, which is no failure.
    this.#stream.on('error', () => undefined);
    // A cast: this is what the method answers.
    this.#stream.on('data', (message) => this.#add(message as Message));
  }

  send(...messages: readonly object[]): void {
    for (const message of messages) {
      this.#stream.write(message);
    }
  }

  /** Watches go on after that. */
  sendNoMore(): void {
    this.#stream.end();
  }

  /** Resolves when something with these fields was seen. */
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
