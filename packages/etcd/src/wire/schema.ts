/**
 * Loads the services and messages in `proto/`. 64-bit integers decode to bigints and encode from bigints or numbers.
 */
import { readFileSync } from 'node:fs';
import type { Type } from 'protobufjs';
import protobuf from 'protobufjs';

const FILES = ['etcd.proto', 'lock.proto', 'election.proto'].map((name) =>
  readFileSync(new URL(`../../proto/${name}`, import.meta.url), 'utf8'),
);

/** Parses the schema with camel-case field names, or with the original names if `keepCase` is set. */
function parse({ keepCase }: { readonly keepCase: boolean }): protobuf.Root {
  const root = new protobuf.Root();
  for (const file of FILES) {
    protobuf.parse(file, root, { keepCase });
  }
  root.resolveAll();
  return root;
}

const root = parse({ keepCase: false });
const originalRoot = parse({ keepCase: true });

export interface MethodDescription {
  /** The HTTP/2 path, such as `/etcdserverpb.KV/Range`. */
  readonly path: string;
  readonly request: MessageCodec;
  readonly response: MessageCodec;
  /** True if the client may send more than one message. */
  readonly isRequestStream: boolean;
  readonly isResponseStream: boolean;
}

/** Returns the methods of a service, such as `etcdserverpb.KV`, by name. */
export function methodsOf(service: string): ReadonlyMap<string, MethodDescription> {
  const { methodsArray } = root.lookupService(service);
  const methods = methodsArray.map(({ name, resolvedRequestType, resolvedResponseType, ...method }) => {
    const description = {
      path: `/${service}/${name}`,
      request: codecOf(resolvedRequestType),
      response: codecOf(resolvedResponseType),
      isRequestStream: method.requestStream === true,
      isResponseStream: method.responseStream === true,
    };
    return [name, description] as const;
  });
  return new Map(methods);
}

/** Encodes one message without gRPC framing. */
export function encodeMessage(name: string, message: object): Buffer {
  return codecOf(root.lookupType(`etcdserverpb.${name}`)).encode(message);
}

export interface MessageCodec {
  readonly type: Type;
  /** The same type with the original field names, for JSON output. */
  readonly originalType: Type;
  readonly encode: (message: object) => Buffer;
  readonly decode: (bytes: Buffer) => object;
}

function codecOf(type: Type | null): MessageCodec {
  if (type === null) {
    throw new TypeError('the schema does not define the message type of a method');
  }
  return {
    type,
    originalType: originalRoot.lookupType(type.fullName),
    // Safe: on Node.js, protobufjs returns a Buffer.
    encode: (message) => type.encode(type.fromObject(message)).finish() as Buffer,
    decode: (bytes) => decoded(type, type.decode(bytes)),
  };
}

/** Converts to a plain object. Absent fields get their defaults, except in a `oneof`. */
export function decoded(type: Type, message: protobuf.Message): object {
  return type.toObject(message, { longs: BigInt, defaults: true });
}
