/**
 * Takes a service's upgrades out of all that a server gets. Applications only hand requests over, so the service finds
 * the server through the first request that it gets, and takes its upgrades there from then on.
 *
 * Node.js calls every listener of `upgrade` for every upgrade, and each thinks that it is alone: a WebSocket server
 * answers 400 to what is not for it, into the stream of a peer. So the upgrades of a service never get to listeners.
 *
 * A server that listens for upgrades gets all of them, also those that it served as plain requests before. Where
 * Node.js asks whether a request shall be upgraded (from 24.9 on), only those for a service are, unless somebody else
 * listens too. Where it does not ask, the others are handed back as plain requests.
 */
import type { IncomingMessage, Server } from 'node:http';
import type { Duplex } from 'node:stream';

export type OnUpgrade = (request: IncomingMessage, socket: Duplex, head: Buffer) => void;

export interface UpgradeService {
  /** Whether an upgrade is for this service. */
  readonly handles: (request: IncomingMessage) => boolean;
  readonly onUpgrade: OnUpgrade;
  /** Once it is aborted, the service gets no more upgrades. */
  readonly signal: AbortSignal;
}

/** Where a server keeps what tells its upgrades apart, so that several services can share it. */
const SWITCH: unique symbol = Symbol.for('zlayer-consensus.upgrade') as never;

interface SwitchedServer extends Server {
  [SWITCH]?: UpgradeSwitch;
  /** Only a Node.js that asks has it. */
  shouldUpgradeCallback?: (request: IncomingMessage) => boolean;
}

/** Gives a service its upgrades of a server from now on. A second call changes nothing. */
export function listenForUpgrades(server: SwitchedServer | null, service: UpgradeService): void {
  if (server !== null && !service.signal.aborted) {
    server[SWITCH] ??= new UpgradeSwitch(server);
    server[SWITCH].add(service);
  }
}

/** The server that a request came through: Node.js sets it on every socket that an HTTP server accepts. */
export function serverOf({ socket }: IncomingMessage): Server | null {
  const { server } = socket as { readonly server?: Partial<Server> };
  return typeof server?.on === 'function' && typeof server.listeners === 'function' ? (server as Server) : null;
}

/** Stands before the listeners of one server. Without services it does nothing. */
class UpgradeSwitch {
  readonly #server: SwitchedServer;
  readonly #services = new Set<UpgradeService>();
  /** Node.js upgrades nothing where nobody listens. What is for no service and no other listener is a plain request. */
  readonly #listener: OnUpgrade = (request, socket, head) => {
    if (this.#isAlone) {
      this.#serveAsRequest(request, socket, head);
    }
  };

  constructor(server: SwitchedServer) {
    this.#server = server;
    const { emit, shouldUpgradeCallback } = server;
    const emitOthers = (event: string, ...args: unknown[]): boolean =>
      // The arguments of this event are those of its listeners.
      (event === 'upgrade' && this.#take(...(args as Parameters<OnUpgrade>))) ||
      Reflect.apply(emit, server, [event, ...args]);
    server.emit = emitOthers as typeof emit;
    if (shouldUpgradeCallback !== undefined) {
      server.shouldUpgradeCallback = (request) =>
        this.#serviceOf(request) !== null || (!this.#isAlone && shouldUpgradeCallback.call(server, request));
    }
  }

  add(service: UpgradeService): void {
    if (this.#services.has(service)) {
      return;
    }
    if (this.#services.size === 0) {
      this.#server.on('upgrade', this.#listener);
    }
    this.#services.add(service);
    service.signal.addEventListener('abort', () => {
      this.#services.delete(service);
      if (this.#services.size === 0) {
        this.#server.off('upgrade', this.#listener);
      }
    });
  }

  /** Does nobody listen but this? */
  get #isAlone(): boolean {
    return this.#services.size > 0 && this.#server.listenerCount('upgrade') === 1;
  }

  #serviceOf(request: IncomingMessage): UpgradeService | null {
    return [...this.#services].find(({ handles }) => handles(request)) ?? null;
  }

  #take(request: IncomingMessage, socket: Duplex, head: Buffer): boolean {
    const service = this.#serviceOf(request);
    service?.onUpgrade(request, socket, head);
    return service !== null;
  }

  /** Lets the server read the request again, this time without the wish for an upgrade. */
  #serveAsRequest(request: IncomingMessage, socket: Duplex, head: Buffer): void {
    const lines = [`${request.method} ${request.url} HTTP/${request.httpVersion}`, ...headerLines(request.rawHeaders)];
    socket.unshift(Buffer.concat([Buffer.from(`${lines.join('\r\n')}\r\n\r\n`, 'latin1'), head]));
    const isTls = 'encrypted' in socket;
    this.#server.emit(isTls ? 'secureConnection' : 'connection', socket);
  }
}

function headerLines(rawHeaders: readonly string[]): readonly string[] {
  const lines: string[] = [];
  for (let at = 0; at + 1 < rawHeaders.length; at += 2) {
    const [name = '', value = ''] = rawHeaders.slice(at, at + 2);
    const kept = name.toLowerCase() === 'connection' ? withoutUpgrade(value) : value;
    if (name.toLowerCase() !== 'upgrade' && kept !== '') {
      lines.push(`${name}: ${kept}`);
    }
  }
  return lines;
}

function withoutUpgrade(connection: string): string {
  const options = connection.split(',').map((option) => option.trim());
  return options.filter((option) => option.toLowerCase() !== 'upgrade').join(', ');
}
