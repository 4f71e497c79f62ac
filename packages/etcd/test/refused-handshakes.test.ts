import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import { test } from 'node:test';
import { connect } from 'node:tls';
import { SILENT_LOGGER } from 'zlayer-consensus/toolkit';
import { freeAddresses } from '../../../test/support/free-addresses.ts';
import { temporaryDirectory } from '../../../test/support/temporary-directory.ts';
import { until } from '../../../test/support/until.ts';
import { type Certificate, makeCertificate } from '../../consensus/test/adapters/network/http/self-signed.ts';
import { startEtcd } from '../src/start/start-etcd.ts';

const root = makeCertificate('root');
const authority = makeCertificate('authority', undefined, { issuer: root });
const member = makeCertificate('member', undefined, { issuer: authority });
const expired = makeCertificate('client', undefined, { issuer: authority, hasExpired: true });

function fileOf(pem: string): string {
  const path = join(temporaryDirectory(), 'file.pem');
  writeFileSync(path, pem);
  return path;
}

const [caFile, certFile, keyFile] = [authority.cert, member.cert, member.key].map(fileOf);

/** Resolves with the response, which is empty if the handshake was refused. */
function request(address: string, own: Partial<Certificate>): Promise<string> {
  const socket = connect({ ...own, rejectUnauthorized: false, host: '127.0.0.1', port: Number(address.split(':')[1]) });
  socket.write('GET / HTTP/1.0\r\n\r\n');
  return text(socket).catch(() => '');
}

for (const hasListenUrls of [false, true]) {
  test(`both ports accept an authority without its root, and log refusals, ${hasListenUrls ? 'with' : 'without'} listenPeerUrls`, async (t) => {
    const lines: string[] = [];
    const warn = (_fields: object, line: string): void => void lines.push(line);
    const [peer = '', client = ''] = await freeAddresses(2);
    const etcd = await startEtcd({
      dataDir: temporaryDirectory(),
      advertisePeerUrl: `https://${peer}`,
      ...(hasListenUrls && { listenPeerUrls: [`https://${peer}`] }),
      listenClientUrls: [`https://${client}`],
      trustedCaFile: caFile,
      certFile,
      keyFile,
      peerTrustedCaFile: caFile,
      peerCertFile: certFile,
      peerKeyFile: keyFile,
      logger: { ...SILENT_LOGGER, warn },
    });
    t.after(() => etcd.shutdown());
    for (const address of [peer, client]) {
      assert.match(await request(address, member), /^HTTP/);
      assert.equal(await request(address, expired), '');
      const refusal = new RegExp(`port ${address.split(':')[1]} refused a TLS handshake .*CERT_HAS_EXPIRED`);
      await until(() => lines.some((line) => refusal.test(line)));
    }
  });
}
