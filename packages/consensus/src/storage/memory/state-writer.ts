/**
 * Writes states and parts of them in pieces. A container that is large or lies deep is empty where it occurs; its members
 * follow in later pieces. So neither size nor depth has a limit, and an object that can be reached in many ways stays
 * one.
 */
import type { ObjectMap } from '../../codec/object-map.ts';
import { containerTypeOf } from '../../codec/plain-data.ts';
import { CONTAINER_TYPES, type ContainerType, EXT, type Integrity, VALUE_RULES } from '../../codec/value-format.ts';
import { describePath } from '../../codec/value-path.ts';
import { ValueFault, ValueWriter } from '../../codec/value-writer.ts';
import { type CopiedContainer, membersOfCopy } from './copied-container.ts';
import { isKeyed, membersOf, sizeOf } from './state-containers.ts';
import { PIECE } from './state-format.ts';
import { fieldFaultOf, integrityOf, MemoryRanges } from './state-objects.ts';

/** A piece ends behind the value with which it gets so long. That takes about 0.1 ms. */
const PIECE_BYTES = 16 * 1024;

/** What has more members, or lies deeper within a piece, is written later. */
const MEMBERS_AT_ONCE = 64;
const DEPTH_AT_ONCE = 64;

/** A container whose members were not all written yet. */
interface OpenContainer {
  readonly id: number;
  readonly type: ContainerType;
  readonly integrity: Integrity;
  readonly members: Iterator<unknown>;
  /** How many members were written. */
  count: number;
  isDone: boolean;
  /** The one in which it was met, and the way from there. */
  readonly around: OpenContainer | null;
  readonly path: readonly (string | number)[];
}

export class StateWriter extends ValueWriter {
  readonly #copies: ObjectMap<CopiedContainer> | null;
  readonly #memory = new MemoryRanges();
  readonly #open: OpenContainer[] = [];
  /** The one whose members are being written; `null` at the beginning of a value. */
  #current: OpenContainer | null = null;

  /** @param copies Read in the place of what they are copies of. */
  constructor(copies: ObjectMap<CopiedContainer> | null) {
    super(VALUE_RULES);
    this.#copies = copies;
  }

  /**
   * Writes a value by itself; it may change afterwards. Yields the pieces that get full; what is left belongs to the next
   * ones.
   * @throws ValueFault when it would not come back as it is
   */
  *add(value: unknown): Generator<Uint8Array, void> {
    this.ids.clear();
    this.#memory.clear();
    this.#current = null;
    this.byte(PIECE.value);
    this.write(value, 0);
    for (let next = this.#open.at(-1); next !== undefined; next = this.#open.at(-1)) {
      if (next.isDone) {
        this.#open.pop();
        continue;
      }
      if (this.at >= PIECE_BYTES) {
        yield this.takePiece();
      }
      this.#continue(next);
    }
    if (this.at >= PIECE_BYTES) {
      yield this.takePiece();
    }
  }

  /** What was written since the last piece. */
  takePiece(): Uint8Array {
    const piece = new Uint8Array(this.bytes.subarray(0, this.at));
    this.at = 0;
    return piece;
  }

  protected override fault(reason: string, depth: number): ValueFault {
    const path = this.path.slice(0, depth);
    // What is around the innermost containers is cut off anyway when the path is shown.
    for (let open = this.#current; open !== null; open = open.around) {
      path.unshift(...open.path);
    }
    return new ValueFault(reason, describePath(path));
  }

  protected override writeObject(value: object, depth: number): void {
    const copy = this.#copies?.get(value);
    if (copy !== undefined) {
      this.#writeLater(copy, membersOfCopy(copy), depth);
      return;
    }
    const type = containerTypeOf(value);
    const integrity = integrityOf(value);
    if (type === null) {
      this.#writeWith(integrity, () => this.writeLeaf(value, depth));
      return;
    }
    this.refuseExtraField(value, type, depth);
    const fieldFault = fieldFaultOf(value, type, integrity);
    if (fieldFault !== null) {
      throw this.fault(fieldFault, depth);
    }
    if (this.at >= PIECE_BYTES || depth >= DEPTH_AT_ONCE || sizeOf(value, type) > MEMBERS_AT_ONCE) {
      this.#writeLater({ type, integrity }, membersOf(value, type)[Symbol.iterator](), depth);
    } else {
      this.#writeWith(integrity, () => this.writeMembers(value, type, depth));
    }
  }

  protected override writeLeaf(value: object, depth: number): void {
    const isMemory = ArrayBuffer.isView(value) || value instanceof ArrayBuffer;
    if (isMemory && !this.#memory.tryAdd(value)) {
      throw this.fault(`a ${value.constructor.name} that shares its memory with other data`, depth);
    }
    super.writeLeaf(value, depth);
  }

  #writeWith(integrity: Integrity, write: () => void): void {
    if (integrity === 0) {
      write();
      return;
    }
    const start = this.beginExt(EXT.integrity);
    this.byte(integrity);
    write();
    this.endExt(start);
  }

  #writeLater(
    { type, integrity }: Pick<OpenContainer, 'type' | 'integrity'>,
    members: Iterator<unknown>,
    depth: number,
  ): void {
    this.smallExt(EXT.later, CONTAINER_TYPES.indexOf(type));
    const [id, around, path] = [this.ids.count - 1, this.#current, this.path.slice(0, depth)];
    this.#open.push({ id, type, integrity, members, count: 0, isDone: false, around, path });
  }

  /** Writes members until the piece is full. */
  #continue(container: OpenContainer): void {
    const { id, type, members, integrity } = container;
    this.#current = container;
    this.reserve(9);
    this.byte(PIECE.members);
    this.u32(id);
    const countAt = this.at;
    this.u32(0);
    const before = container.count;
    while (this.at < PIECE_BYTES) {
      const next = members.next();
      if (next.done === true) {
        container.isDone = true;
        break;
      }
      this.#writeMember(next.value, type, container.count);
      container.count += 1;
    }
    this.bytes.writeUInt32BE(container.count - before, countAt);
    this.byte(container.isDone ? PIECE.end + integrity : PIECE.more);
  }

  #writeMember(member: unknown, type: ContainerType, position: number): void {
    if (isKeyed(type)) {
      // A cast: the members of a keyed container are pairs.
      const [key, value] = member as readonly [unknown, unknown];
      this.path[0] = type === 'map' ? -2 * position - 1 : String(key);
      this.write(key, 1);
      if (type === 'map') {
        this.path[0] = -2 * position - 2;
      }
      this.write(value, 1);
    } else {
      this.path[0] = type === 'array' ? position : -2 * position - 2;
      this.writeItem(member, 1);
    }
  }
}
