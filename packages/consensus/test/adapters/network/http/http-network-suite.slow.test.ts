import { describe, test } from 'node:test';
import { runSuite } from '../../../../../testing/src/conformance/conformance-suite.ts';
import { networkSuite } from '../../../../../testing/src/conformance/network/suite.ts';
import { createHttpFixture } from './http-fixture.ts';

describe('HttpNetwork conforms to the network port', () => {
  runSuite(networkSuite({ create: () => createHttpFixture() }), test);
});

describe('HttpNetwork conforms to the network port with a token', () => {
  const network = { authToken: 'the-cluster-secret' };
  const service = { authToken: ['another-cluster-secret', 'the-cluster-secret'] };
  runSuite(networkSuite({ create: () => createHttpFixture({ network, service }) }), test);
});
