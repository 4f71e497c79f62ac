/** An `Error` that a state machine returned, as plain data. The stack is omitted, as it differs between nodes. */
import { SerializationError } from '../base/errors.ts';

interface ErrorFields {
  readonly name: string;
  readonly message: string;
  /** Its own properties, such as `code`. */
  readonly fields: Readonly<Record<string, unknown>>;
}

export function fieldsOfError(error: Error): ErrorFields {
  const { name, message } = error;
  return { name: String(name), message: String(message), fields: { ...error } };
}

/** An `Error` with this name, whatever class it was of. */
export function errorOfFields(parts: unknown): Error {
  // Made by `fieldsOfError`, on this node or another one.
  const { name, message, fields } = (parts ?? {}) as Partial<ErrorFields>;
  if (typeof name !== 'string' || typeof message !== 'string') {
    throw new SerializationError('the response is marked as an error, but has no name and message');
  }
  const error = new Error(message);
  const hidden = { configurable: true, writable: true };
  Object.defineProperty(error, 'name', { ...hidden, value: name });
  Object.defineProperty(error, 'stack', { ...hidden, value: `${name}: ${message}` });
  return Object.assign(error, fields);
}
