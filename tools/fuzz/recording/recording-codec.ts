/** The codec of an application, which also writes down what it encodes. */
import type { Codec } from '../../../packages/consensus/src/ports/codec.ts';
import type { Recording } from './recording.ts';
import { SOME_CODEC, type SomeRequest } from './some-requests.ts';

export function recordingCodec(recording: Recording): Codec<SomeRequest, unknown> {
  return {
    ...SOME_CODEC,
    encodeRequest: (request) => {
      const bytes = SOME_CODEC.encodeRequest(request);
      recording.add('request value', kindOf(request.value), bytes);
      return bytes;
    },
    encodeResponse: (response) => {
      const bytes = SOME_CODEC.encodeResponse(response);
      recording.add('response value', kindOf(response), bytes);
      return bytes;
    },
  };
}

function kindOf(value: unknown): string {
  return Object.prototype.toString.call(value);
}
