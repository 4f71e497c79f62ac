/**
 * Makes `Object(value)` return unknown properties. TypeScript's own declaration returns `any`, which neither the ban on `any`
 * nor the rule on casts would see. Only `npm run check -- types` loads this file, so it is in no published declaration.
 */

/** The named properties are those of errors. They allow `Object(error).code` in spite of `noPropertyAccessFromIndexSignature`. */
interface UnknownObject {
  readonly [key: PropertyKey]: unknown;
  readonly name?: unknown;
  readonly message?: unknown;
  readonly code?: unknown;
  readonly errcode?: unknown;
  readonly cause?: unknown;
}

declare global {
  interface ObjectConstructor {
    // biome-ignore lint/style/useShorthandFunctionType: only an interface merges with the built-in one.
    (value: unknown): UnknownObject;
  }
}

// @ts-expect-error: the check fails here if the declaration has no effect.
Object(null).code satisfies string;
