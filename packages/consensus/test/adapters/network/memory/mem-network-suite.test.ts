import { describe, test } from 'node:test';
import { runSuite } from '../../../../../testing/src/conformance/conformance-suite.ts';
import { networkSuite } from '../../../../../testing/src/conformance/network/suite.ts';
import { createMemFixture } from './mem-fixture.ts';

describe('MemNetwork conforms to the network port', () => {
  runSuite(networkSuite({ create: createMemFixture }), test);
});
