/** Reads what `StateWriter` wrote. */
import { CONTAINER_TYPES, type ContainerType, EXT, VALUE_RULES } from '../../codec/value-format.ts';
import { ValueReader } from '../../codec/value-reader.ts';
import { PIECE } from './state-format.ts';
import { setIntegrity } from './state-objects.ts';

interface OpenContainer {
  readonly container: object;
  readonly type: ContainerType;
}

export interface StateReaderOptions {
  /** Reads all, but keeps no more of a value than is in one piece. Default `false`. */
  readonly isTrial?: boolean;
}

/** Takes the place of every object that a trial has read. */
const READ = Object.freeze({});

export class StateReader extends ValueReader {
  readonly #isTrial: boolean;
  /** By their numbers, those whose members follow. */
  readonly #open = new Map<number, OpenContainer>();
  #value: unknown = null;

  constructor({ isTrial = false }: StateReaderOptions = {}) {
    super(VALUE_RULES);
    this.#isTrial = isTrial;
  }

  /** Is there a container whose members did not all come? */
  get hasOpen(): boolean {
    return this.#open.size > 0;
  }

  /**
   * The values that are complete with this piece.
   * @throws SerializationError, RangeError
   */
  *readPiece(piece: Uint8Array): Generator<unknown, void> {
    this.open(piece, 0);
    while (this.at < piece.byteLength) {
      const kind = this.byte();
      if (kind === PIECE.value && !this.hasOpen) {
        this.objects.length = 0;
        this.#value = this.read(0);
      } else if (kind === PIECE.members) {
        this.#readMembers(this.u32(), this.u32());
      } else {
        throw this.damage(`a part of kind ${kind}`);
      }
      if (!this.hasOpen) {
        yield this.#value;
      }
    }
  }

  protected override readExt(type: number, end: number, depth: number): unknown {
    if (type === EXT.later) {
      const container = CONTAINER_TYPES[this.byte()];
      if (container === undefined) {
        throw this.damage('a container of an unknown type');
      }
      return this.#readLater(container);
    }
    if (type !== EXT.integrity) {
      return super.readExt(type, end, depth);
    }
    const integrity = this.byte();
    const value = this.read(depth);
    if (typeof value !== 'object' || value === null || !isIntegrity(integrity)) {
      throw this.damage('no frozen object');
    }
    if (this.at !== end) {
      throw this.damage(`a frozen object that ends at ${end}`);
    }
    setIntegrity(value, integrity);
    return value;
  }

  protected override meet<T extends object>(object: T): T {
    this.objects.push(this.#isTrial ? READ : object);
    return object;
  }

  #readLater(type: ContainerType): object {
    const container = this.meet(emptyOf(type));
    this.#open.set(this.objects.length - 1, { container, type });
    return container;
  }

  #readMembers(id: number, count: number): void {
    const open = this.#open.get(id);
    if (open === undefined) {
      throw this.damage(`members of container ${id}, which has all`);
    }
    const target = this.#isTrial ? { ...open, container: emptyOf(open.type) } : open;
    for (let i = 0; i < count; i += 1) {
      this.#readMember(target);
    }
    const end = this.byte();
    if (end === PIECE.more) {
      return;
    }
    const integrity = end - PIECE.end;
    if (!isIntegrity(integrity)) {
      throw this.damage(`members that end with ${end}`);
    }
    setIntegrity(open.container, integrity);
    this.#open.delete(id);
  }

  #readMember({ container, type }: OpenContainer): void {
    // Casts: the container was made for its type.
    if (type === 'array') {
      this.readItem(container as unknown[], 1);
    } else if (type === 'set') {
      (container as Set<unknown>).add(this.read(1));
    } else if (type === 'map') {
      const key = this.read(1);
      (container as Map<unknown, unknown>).set(key, this.read(1));
    } else {
      const name = this.name();
      this.setField(container as Record<string, unknown>, name, this.read(1));
    }
  }
}

function isIntegrity(value: number): value is 0 | 1 | 2 | 3 {
  return value >= 0 && value <= 3;
}

function emptyOf(type: ContainerType): object {
  switch (type) {
    case 'object':
      return {};
    case 'array':
      return [];
    case 'map':
      return new Map();
    case 'set':
      return new Set();
    case 'dictionary':
      return Object.create(null);
  }
}
