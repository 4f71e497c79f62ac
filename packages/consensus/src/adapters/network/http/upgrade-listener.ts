/**
 * Intercepts a service's upgrade requests on a shared HTTP server. Applications pass only plain requests to the
 * service, so it finds the server through the first request, and intercepts upgrades from then on.
 *
 * Node.js calls every `upgrade` listener for every upgrade, and most listeners assume that they are the only one: a
 * WebSocket server would write a 400 into a peer's stream. The service's upgrades are therefore never emitted.
 *
 * A server without an `upgrade` listener serves upgrade requests as plain requests. Adding our listener must not change
 * that for the application's requests. From Node.js 24.9 on, `shouldUpgradeCallback` keeps them from being upgraded. On
 * earlier versions, they are fed back to the server without the upgrade headers.
 */
import type { IncomingMessage, Server } from 'node:http';
import type { Duplex } from 'node:stream';

export type OnUpgrade = (request: IncomingMessage, socket: Duplex, head: Buffer) => void;

export interface UpgradeService {
  /** True if an upgrade request is for this service. */
  readonly handles: (request: IncomingMessage) => boolean;
  readonly onUpgrade: OnUpgrade;
  /** Once this is aborted, the service receives no more upgrades. */
  readonly signal: AbortSignal;
}

/** The property in which a server stores its `UpgradeSwitch`, so that several services can share it. */
const SWITCH: unique symbol = Symbol.for('zlayer-consensus.upgrade') as never;

interface SwitchedServer extends Server {
  [SWITCH]?: UpgradeSwitch;
  /** Available from Node.js 24.9 on. */
  shouldUpgradeCallback?: (request: IncomingMessage) => boolean;
}

/** Routes the upgrade requests that `service` handles from `server` to `service`. Idempotent. */
export function listenForUpgrades(server: SwitchedServer | null, service: UpgradeService): void {
  if (server !== null && !service.signal.aborted) {
    server[SWITCH] ??= new UpgradeSwitch(server);
    server[SWITCH].add(service);
  }
}

/** True if a peer or a client has reached a service through this server, or a service was attached to it. */
export function hasMountedService(server: SwitchedServer): boolean {
  return server[SWITCH] !== undefined;
}

/** The server that received a request. Node.js sets it on every socket that an HTTP server accepts. */
export function serverOf({ socket }: IncomingMessage): Server | null {
  const { server } = socket as { readonly server?: Partial<Server> };
  return typeof server?.on === 'function' && typeof server.listeners === 'function' ? (server as Server) : null;
}

/** Routes one server's upgrades to services before its listeners see them. Without services it has no effect. */
class UpgradeSwitch {
  readonly #server: SwitchedServer;
  readonly #services = new Set<UpgradeService>();
  /**
   * The `upgrade` listener, which is needed because Node.js performs no upgrades without one. It receives the upgrades
   * that no service has taken. If the server has no other listener, it serves them as plain requests.
   */
  readonly #listener: OnUpgrade = (request, socket, head) => {
    if (this.#isOnlyListener) {
      this.#serveAsRequest(request, socket, head);
    }
  };

  constructor(server: SwitchedServer) {
    this.#server = server;
    const { emit, shouldUpgradeCallback } = server;
    const emitOthers = (event: string, ...args: unknown[]): boolean => {
      if (event === 'upgrade') {
        // Safe: these are the arguments of the `upgrade` event.
        const isTaken = this.#take(...(args as Parameters<OnUpgrade>));
        if (isTaken) {
          return true;
        }
      }
      return Reflect.apply(emit, server, [event, ...args]);
    };
    server.emit = emitOthers as typeof emit;
    if (shouldUpgradeCallback !== undefined) {
      server.shouldUpgradeCallback = (request) => {
        if (this.#serviceOf(request) !== null) {
          return true;
        }
        return !this.#isOnlyListener && shouldUpgradeCallback.call(server, request);
      };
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

  /** True if the switch's own listener is the only `upgrade` listener. */
  get #isOnlyListener(): boolean {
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

  /** Makes the server parse the request again, without its upgrade headers. */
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
