import type { ConformanceSuite, NotCovered } from 'zlayer-consensus-testing/conformance';

/** Returns the entries of `notCovered` that are cases, as opposed to members of a port. */
export function skippedCases({ notCovered }: ConformanceSuite): NotCovered[] {
  return notCovered.filter(({ name }) => !/^\w+\.\w+$/.test(name));
}
