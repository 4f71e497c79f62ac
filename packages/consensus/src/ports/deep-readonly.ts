/** The type of the state as a query sees it. */

/**
 * `T` without the means to change it, at any depth: properties are `readonly`, and arrays, `Map`s and `Set`s are their
 * read-only counterparts. Use it for the parameters of functions that queries call.
 *
 * Dates, binary data and classes with private members keep their types, because other functions would not accept a
 * mapped type in their place. `MemStateMachine` checks at run time that a query does not change them.
 */
export type DeepReadonly<T> = unknown extends T
  ? T
  : T extends Primitive | Date | ArrayBuffer | ArrayBufferView | ((...given: never) => unknown)
    ? T
    : T extends ReadonlyMap<infer Key, infer Value>
      ? ReadonlyMap<DeepReadonly<Key>, DeepReadonly<Value>> & OwnMembers<T, Map<Key, Value>>
      : T extends ReadonlySet<infer Item>
        ? ReadonlySet<DeepReadonly<Item>> & OwnMembers<T, Set<Item>>
        : T extends readonly (infer Item)[]
          ? Item[] extends T
            ? readonly DeepReadonly<Item>[]
            : ReadonlyMembers<T>
          : { [Name in keyof T]: T[Name] } extends T
            ? ReadonlyMembers<T>
            : T;

type Primitive = string | number | bigint | boolean | symbol | null | undefined;

type ReadonlyMembers<T> = { readonly [Name in keyof T]: DeepReadonly<T[Name]> };

/** The members that a subclass adds to `Base`. */
type OwnMembers<T, Base> = keyof T extends keyof Base ? unknown : ReadonlyMembers<Omit<T, keyof Base>>;
