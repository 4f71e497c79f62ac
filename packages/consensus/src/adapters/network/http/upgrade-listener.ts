/**
 * Intercepts a service's upgrade requests on a shared HTTP server. Applications pass only plain requests to the
 * service, so it finds the server through the first request, and intercepts upgrades from then on.
 *
 * Node.js calls every `upgrade` listener for every upgrade, and most listeners assume that they are the only one: a
 * WebSocket server would write a 400 into a peer's stream. The service's upgrades are therefore never emitted.
 *
 * A server without an `upgrade` listener serves upgrade requests as plain requests. Adding our listener must not change
 * that for the application's requests. `shouldUpgradeCallback` keeps them from being upgraded.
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
  /** Node.js sets it on every server, but its types declare only the option. */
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
  const { server } = Object(socket);
  return isServer(server) ? server : null;
}

function isServer(value: unknown): value is Server {
  const { on, listeners } = Object(value);
  return typeof on === 'function' && typeof listeners === 'function';
}

/** Routes one server's upgrades to services before its listeners see them. Without services it has no effect. */
class UpgradeSwitch {
  readonly #server: SwitchedServer;
  readonly #services = new Set<UpgradeService>();
  /** Node.js performs no upgrades without an `upgrade` listener. It does nothing, because `#take` serves ours. */
  readonly #listener = (): void => {};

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
    server.shouldUpgradeCallback = (request) =>
      this.#serviceOf(request) !== null ||
      (!this.#isOnlyListener && shouldUpgradeCallback?.call(server, request) === true);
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
}
