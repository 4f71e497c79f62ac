/** How the application's requests and responses become bytes. */
export interface Codec<Request, Response> {
  /** Names format and version of the bytes, e.g. `msgpack/1`. Nodes of one cluster must agree on it. */
  readonly id: string;
  /** @throws SerializationError when the value can't be represented */
  encodeRequest(request: Request): Uint8Array;
  /** @throws if the bytes are invalid; the request is then refused before it is appended */
  decodeRequest(bytes: Uint8Array): Request;
  /**
   * Responses travel from the leader to the node that forwarded the request. Except for primitives, they are encoded on
   * the leader too, so the caller gets the same copy on every node.
   */
  encodeResponse(response: Response): Uint8Array;
  /** Reverses `encodeResponse`, including for errors. */
  decodeResponse(bytes: Uint8Array): Response;
}
