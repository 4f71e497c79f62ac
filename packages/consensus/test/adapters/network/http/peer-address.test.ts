/** A mistyped address must be detected when a node is built, not when its peers first connect. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { addressProblem, parseAddress } from '../../../../src/adapters/network/http/peer-address.ts';

test('accepts valid peer addresses', () => {
  for (const [address, host, port] of [
    ['10.0.0.1:9000', '10.0.0.1', 9000],
    ['node-1.example:1', 'node-1.example', 1],
    ['[fd00::1]:65535', 'fd00::1', 65_535],
    ['[fe80::1%eth0]:9000', 'fe80::1%eth0', 9000],
  ] as const) {
    assert.equal(addressProblem(address), null, address);
    assert.deepEqual(parseAddress(address), { host, port });
  }
});

test('rejects an invalid address and suggests a valid one', () => {
  const wanted: Readonly<Record<string, RegExp>> = {
    'http://10.0.0.1:9000': /^must be host:port, such as 10\.0\.0\.1:9000, without http:\/\/$/,
    'https://[fd00::1]:9000/raft?x': /such as \[fd00::1\]:9000, without https/,
    'http://node-1': /such as node-1\.example:9000, without http/,
    'node-1': /such as node-1:9000$/,
    'node-1:': /such as node-1:9000$/,
    '[fd00::1]': /such as \[fd00::1\]:9000$/,
    'fd00::1': /IPv6 address in brackets, such as \[fd00::1\]:9000$/,
    '::1:9000': /IPv6 address in brackets/,
    'node-1:9000/raft': /such as node-1\.example:9000 or/,
    'user@node-1:9000': /such as node-1\.example:9000 or/,
    '[node-1]:9000': /such as node-1\.example:9000 or/,
    'node-1:65536': /such as node-1\.example:9000 or/,
    'node-1:0': /^must have the port at which the peers reach the node/,
    '0.0.0.0:9000':
      /^must name a host that the peers can reach, such as node-1\.example:9000: .* listens on 0\.0\.0\.0/,
    '0:9000': /^must name a host/,
    '*:9000': /^must name a host/,
    '[::]:9001': /such as node-1\.example:9001: .* listens on ::,/,
    '[0:0:0:0:0:0:0:0]:9000': /^must name a host/,
  };
  for (const [address, message] of Object.entries(wanted)) {
    assert.match(addressProblem(address) ?? '', message, address);
  }
});
