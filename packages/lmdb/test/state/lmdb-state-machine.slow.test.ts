import { describe, test } from 'node:test';
import { runSuite } from '../../../testing/src/conformance/conformance-suite.ts';
import { stateMachineSuite } from '../../../testing/src/conformance/state-machine/suite.ts';
import { LMDB_SUITE_OPTIONS } from './conformance-fixture.ts';

describe('LmdbStateMachine', () => runSuite(stateMachineSuite(LMDB_SUITE_OPTIONS), test));
