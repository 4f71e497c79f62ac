import { test } from 'node:test';
import { logStoreSuite, runSuite } from 'zlayer-consensus-testing/conformance';
import { OwnStoreFixture } from './own-store-fixture.ts';

const create = () => new OwnStoreFixture();
runSuite(logStoreSuite({ create, persistent: true, capabilities: ['crash', 'corruption', 'lock'] }), test);
