/** Serializes the application's requests and responses. The default is `msgpackCodec`. */
export interface Codec<Request, Response> {
  /** Identifies the format and its version, such as `msgpack/1`. All nodes of a cluster must use the same ID. */
  readonly id: string;
  /**
   * Encodes a request for the log.
   * @throws SerializationError if the value cannot be represented
   */
  encodeRequest(request: Request): Uint8Array;
  /**
   * Decodes the result of `encodeRequest`.
   * @throws if the bytes are invalid; the leader then rejects the request instead of appending it
   */
  decodeRequest(bytes: Uint8Array): Request;
  /**
   * Encodes a response for the node that forwarded the request. Responses other than primitives are also encoded for
   * local callers, so that a caller receives an identical copy on any node.
   */
  encodeResponse(response: Response): Uint8Array;
  /** Decodes the result of `encodeResponse`, including errors. */
  decodeResponse(bytes: Uint8Array): Response;
}
