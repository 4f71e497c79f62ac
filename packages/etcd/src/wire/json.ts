/**
 * Protobuf's JSON format, with the options of etcd's gateway (`embed/serve.go`): output has the original field names,
 * and unknown fields are ignored.
 */
import protobuf from 'protobufjs';
import protojson from 'protobufjs/ext/protojson.js';
import type { MessageCodec } from './schema.ts';

const OPTIONS = { ignoreUnknownFields: true };

/** A string, a number or a brace. The closing quote is optional, so that matching takes linear time on any input. */
const TOKEN = /"[^"\\]*(?:\\.[^"\\]*)*"?|-?\d[\d.eE+-]*|[{}]/g;
const NUMBER = /^(-?)(0|[1-9]\d*)(?:\.(\d+))?(?:[eE]([+-]?\d+))?$/;

/** Returns the digits of an integer so large that `JSON.parse` may round it, or `null` for any other token. */
function longDigitsOf(token: string): string | null {
  const [, sign, whole = '', fraction = '', exponent = '0'] = NUMBER.exec(token) ?? [];
  const size = sign === undefined ? 0 : Math.abs(Number(token));
  if (size <= Number.MAX_SAFE_INTEGER || size > 2 ** 64) {
    return null;
  }
  const point = whole.length + Number(exponent);
  const digits = (whole + fraction).padEnd(point, '0');
  const hasFraction = /[1-9]/.test(digits.slice(point));
  if (hasFraction) {
    throw new RangeError(`${token} is not an integer`);
  }
  return sign + digits.slice(0, point).replace(/^0+/, '');
}

/** Converts a JSON object to the binary format. @throws Error if `text` is not a valid message */
export function jsonToBinary({ type }: MessageCodec, text: string): Buffer {
  const replacing = (replace: (digits: string) => string): string =>
    text.replaceAll(TOKEN, (token) => {
      const digits = longDigitsOf(token);
      return digits === null ? token : replace(digits);
    });
  // Protobuf also accepts an integer as a string, which keeps all 64 bits.
  const exact = replacing((digits) => `"${digits}"`);
  if (exact !== text) {
    // A number in a string field is an error, but quoting the number would hide it. So check the field types first, on
    // a copy in which the long numbers are replaced with 0.
    const withSmallNumbers = replacing(() => '0');
    protojson.fromJsonString(type, withSmallNumbers, OPTIONS);
  }
  const message = protojson.fromJsonString(type, exact, OPTIONS);
  checkQuotedIntegers(type, JSON.parse(exact));
  // Safe: on Node.js, protobufjs returns a Buffer.
  return type.encode(message).finish() as Buffer;
}

/**
 * Refuses a quoted 64-bit integer with a fraction or an exponent, as etcd 3.4 does. protobufjs would round it.
 * @param json Must be a valid message, which limits its depth.
 */
function checkQuotedIntegers(type: protobuf.Type, json: Readonly<Record<string, unknown>>): void {
  for (const { name, protoName, resolvedType, type: scalar } of type.fieldsArray) {
    for (const value of [json[name] ?? json[protoName ?? name] ?? []].flat()) {
      const isQuotedLong = typeof value === 'string' && scalar.endsWith('64');
      if (isQuotedLong && /[.eE]/.test(value)) {
        throw new RangeError(`${protoName ?? name} must be an integer without a fraction or an exponent`);
      }
      if (resolvedType instanceof protobuf.Type) {
        checkQuotedIntegers(resolvedType, Object(value));
      }
    }
  }
}

/** Converts a message, in the form that `MessageCodec.encode` accepts, to its JSON representation. */
export function toJson({ type }: Pick<MessageCodec, 'type'>, message: object): object {
  return protojson.toJson(type, type.fromObject(message));
}

/** Splits concatenated JSON objects, without validating them. Any trailing text is returned as the last part. */
export function splitObjects(text: string): readonly string[] {
  const parts: string[] = [];
  let start = 0;
  let depth = 0;
  for (const { 0: token, index } of text.matchAll(TOKEN)) {
    if (token === '{') {
      depth += 1;
    } else if (token === '}') {
      depth -= 1;
      if (depth === 0) {
        parts.push(text.slice(start, index + 1));
        start = index + 1;
      }
    }
  }
  const rest = text.slice(start);
  return rest.trim() === '' ? parts : [...parts, rest];
}
