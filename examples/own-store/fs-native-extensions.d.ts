/** Types for the one function that we use; the package ships none. */
declare module 'fs-native-extensions' {
  /** `false` when another open file has the lock. Released when the file is closed. */
  export function tryLock(fd: number, options: { readonly exclusive: boolean } | { readonly shared: boolean }): boolean;
}
