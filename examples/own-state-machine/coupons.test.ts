import { test } from 'node:test';
import { msgpackCodec } from 'zlayer-consensus';
import { runSuite, stateMachineSuite } from 'zlayer-consensus-testing/conformance';
import { Coupons } from './coupons.ts';

const COUNT = 1000;

const create = () => {
  let coupons = new Coupons(COUNT);
  return {
    make: () => {
      coupons = new Coupons(COUNT);
      return coupons;
    },
    readState: () => Array.from({ length: COUNT }, (_, coupon) => coupons.isRedeemed(coupon)),
  };
};
const suite = stateMachineSuite({
  create,
  codec: msgpackCodec<number, never>(),
  makeRequest: (number) => number,
  makeFailingRequest: null,
  persistent: false,
});
runSuite(suite, test);
