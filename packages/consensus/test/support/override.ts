/** Replaces some methods of an object for a test. */

/** Forwards everything except `methods` to `target`, bound to `target` so that its private fields work. */
export function override<T extends object>(target: T, methods: Partial<T>): T {
  // Do not proxy `target` itself, because a proxy cannot replace the methods of a frozen object.
  return new Proxy({} as T, {
    get(_empty, name) {
      if (Object.hasOwn(methods, name)) {
        return Reflect.get(methods, name);
      }
      const value: unknown = Reflect.get(target, name, target);
      return typeof value === 'function' ? value.bind(target) : value;
    },
  });
}
