/** Creates self-signed ECDSA P-256 certificates for loopback by encoding the DER directly, without external tools. */
import { generateKeyPairSync, sign, X509Certificate } from 'node:crypto';

export interface Certificate {
  /** PEM. */
  readonly cert: string;
  /** PEM. */
  readonly key: string;
}

const OID_ECDSA_SHA256 = '2a8648ce3d040302';
const OID_COMMON_NAME = '550403';
const OID_SUBJECT_ALT_NAME = '551d11';
const OID_BASIC_CONSTRAINTS = '551d13';
const OID_NAME_CONSTRAINTS = '551d1e';
const OID_EXTENDED_KEY_USAGE = '551d25';
const OID_SERVER_AUTH = '2b06010505070301';
const OID_CLIENT_AUTH = '2b06010505070302';

interface CertificateOptions {
  /** Limits the certificate to client authentication. */
  readonly isClientOnly?: boolean;
  /** Limits the certificate to server authentication. */
  readonly isServerOnly?: boolean;
  /** Ends its validity in 2020. */
  readonly hasExpired?: boolean;
  /** The certificate may not sign others. */
  readonly isLeaf?: boolean;
  /** Forbids the certificates below this one to name `localhost`, as all of these do. */
  readonly excludesLocalhost?: boolean;
  /** Signs the certificate, which is otherwise self-signed. */
  readonly issuer?: Certificate;
}

/** `uri`, if given, is added as an alternative name. The certificate is valid from 2020 until the end of 2049. */
export function makeCertificate(
  commonName: string,
  uri?: string,
  {
    isClientOnly = false,
    isServerOnly = false,
    hasExpired = false,
    isLeaf = false,
    excludesLocalhost = false,
    issuer,
  }: CertificateOptions = {},
): Certificate {
  const { publicKey, privateKey } = generateKeyPairSync('ec', { namedCurve: 'P-256' });
  const algorithm = sequence(tlv(0x06, hex(OID_ECDSA_SHA256)));
  const issuerName = issuer === undefined ? commonName : new X509Certificate(issuer.cert).subject.slice('CN='.length);
  const validity = sequence(
    tlv(0x17, Buffer.from('200101000000Z')),
    tlv(0x17, Buffer.from(hasExpired ? '201231235959Z' : '491231235959Z')),
  );
  const uris = uri === undefined ? [] : [tlv(0x86, Buffer.from(uri))];
  const altNames = sequence(tlv(0x87, Buffer.from([127, 0, 0, 1])), tlv(0x82, Buffer.from('localhost')), ...uris);
  const onlyUsage = isClientOnly ? OID_CLIENT_AUTH : OID_SERVER_AUTH;
  const usage = sequence(tlv(0x06, hex(OID_EXTENDED_KEY_USAGE)), tlv(0x04, sequence(tlv(0x06, hex(onlyUsage)))));
  const excluded = sequence(tlv(0xa1, sequence(tlv(0x82, Buffer.from('localhost')))));
  const extensions = sequence(
    ...(excludesLocalhost ? [sequence(tlv(0x06, hex(OID_NAME_CONSTRAINTS)), tlv(0x04, excluded))] : []),
    ...(isClientOnly || isServerOnly ? [usage] : []),
    sequence(tlv(0x06, hex(OID_SUBJECT_ALT_NAME)), tlv(0x04, altNames)),
    // Marks the certificate as a CA, so that it can be its own trust anchor.
    sequence(tlv(0x06, hex(OID_BASIC_CONSTRAINTS)), tlv(0x04, isLeaf ? sequence() : sequence(tlv(0x01, hex('ff'))))),
  );
  const body = sequence(
    tlv(0xa0, tlv(0x02, hex('02'))),
    tlv(0x02, hex('01')),
    algorithm,
    nameOf(issuerName),
    validity,
    nameOf(commonName),
    publicKey.export({ type: 'spki', format: 'der' }),
    tlv(0xa3, extensions),
  );
  const signature = sign('sha256', body, issuer?.key ?? privateKey);
  const certificate = sequence(body, algorithm, tlv(0x03, Buffer.concat([hex('00'), signature])));
  const base64 = certificate.toString('base64').replaceAll(/(.{64})(?!$)/g, '$1\n');
  return {
    cert: `-----BEGIN CERTIFICATE-----\n${base64}\n-----END CERTIFICATE-----\n`,
    key: privateKey.export({ type: 'pkcs8', format: 'pem' }).toString(),
  };
}

function nameOf(commonName: string): Buffer {
  return sequence(tlv(0x31, sequence(tlv(0x06, hex(OID_COMMON_NAME)), tlv(0x0c, Buffer.from(commonName)))));
}

function sequence(...parts: readonly Uint8Array[]): Buffer {
  return tlv(0x30, Buffer.concat(parts));
}

function tlv(tag: number, value: Uint8Array): Buffer {
  return Buffer.concat([Buffer.from([tag]), lengthOf(value), value]);
}

function lengthOf({ byteLength }: Uint8Array): Buffer {
  if (byteLength < 0x80) {
    return Buffer.from([byteLength]);
  }
  return byteLength < 0x100 ? Buffer.from([0x81, byteLength]) : Buffer.from([0x82, byteLength >> 8, byteLength & 0xff]);
}

function hex(text: string): Buffer {
  return Buffer.from(text, 'hex');
}
