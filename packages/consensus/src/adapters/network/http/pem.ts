/**
 * The one reader of PEM. OpenSSL silently skips a block that is indented, joined to the previous one, or damaged. It
 * therefore receives only what this reader has found, in the standard form.
 */
import { isUtf8 } from 'node:buffer';
import { X509Certificate } from 'node:crypto';
import type { SecureContextOptions } from 'node:tls';
import { readCredentialFile } from './credential-file.ts';

/** A bundle of all public authorities has about a fifth of this size. */
const PEM_FILE_BYTES_MAX = 1024 * 1024;

const CERTIFICATE = /^(TRUSTED |X509 )?CERTIFICATE$/;

type PemUse = 'ca' | 'cert' | 'key' | 'publicKey';

/** For each use of a text, the labels of the blocks that count. One file may serve several uses. */
const USES: Readonly<Record<PemUse, { readonly labels: RegExp; readonly noun: string }>> = {
  ca: { labels: CERTIFICATE, noun: 'certificate' },
  cert: { labels: CERTIFICATE, noun: 'certificate' },
  key: { labels: /PRIVATE KEY$/, noun: 'private key' },
  publicKey: { labels: /(KEY|CERTIFICATE)$/, noun: 'public key' },
};

/** The headers are those of a key that is encrypted in the traditional format. */
const BLOCK =
  /(?<=(?:^|-----)[^\S\n]*)-----BEGIN ([A-Z\d. ]+)-----\s*(Proc-Type:.*\s+DEK-Info:.*)?([A-Za-z\d+/=\s]+)-----END \1-----/gm;

/**
 * Matches what is left of a damaged block: a delimiter with a known label, or one that is cut off. Other text between the
 * blocks is a comment, in any encoding.
 */
const REMAINS =
  /--(BEGIN|END)\s+((TRUSTED|X509|RSA|DSA|EC|ENCRYPTED|OPENSSH)\s+)?(CERTIFICATE|(PRIVATE|PUBLIC)\s+KEY|PKCS7)\s*(-|$)|-----BEGIN[A-Z\d ]*$/i;

/** What shows a certificate in another format among the comments: `BEGIN` in UTF-16, and the OID of a name in DER. */
const OTHER_FORMATS = ['B\0E\0G\0I\0N', '\x06\x03\x55\x04'];

/** The last valid content for each use and path. A node reads its files every second, and parsing a bundle is slow. */
const checked = new Map<string, string>();

/**
 * Returns the blocks of a file that serve a use, for OpenSSL.
 * @param name - The option or flag that names the file, for the error.
 * @throws Error if the file cannot be read, exceeds 1 MiB, is DER or UTF-16, has a damaged block, or has none for the use
 */
export function readPemFile(name: string, path: string, use: PemUse): string {
  // Never repeat a key that was given in place of its path.
  const source = path.includes('-----') ? name : `${name} ${path}`;
  const pem = normalizePem(source, readCredentialFile(source, path, PEM_FILE_BYTES_MAX), use);
  if (checked.get(`${use} ${path}`) !== pem) {
    certificatesIn(pem, source);
    checked.set(`${use} ${path}`, pem);
  }
  return pem;
}

/** Like `readPemFile`, for the content of a file. It does not look inside the blocks, which is slow. */
export function normalizePem(name: string, pems: SecureContextOptions['ca'], use: PemUse): string {
  const { labels, noun } = USES[use];
  const all = blocksOf(name, pems);
  if (all.some(({ label }) => label === 'PKCS7')) {
    throw new TypeError(`${name} has a PKCS7 block: extract its certificates with "openssl pkcs7 -print_certs"`);
  }
  const blocks = all.filter(({ label }) => labels.test(label));
  if (blocks.length === 0) {
    throw new TypeError(`${name} contains no PEM ${noun}`);
  }
  // In a chain, OpenSSL skips an intermediate certificate that has trust settings.
  const hasTrustInChain = (label: string): boolean => use === 'cert' && label.startsWith('TRUSTED');
  return blocks.map(({ label, pem }) => (hasTrustInChain(label) ? new X509Certificate(pem).toString() : pem)).join('');
}

/** @throws TypeError if a block is damaged */
export function certificatesIn(pems: SecureContextOptions['ca'], name: string = 'PEM'): readonly X509Certificate[] {
  const blocks = blocksOf(name, pems).filter(({ label }) => CERTIFICATE.test(label));
  return blocks.map(({ pem }, index) => {
    try {
      return new X509Certificate(pem);
    } catch (cause) {
      throw new TypeError(`${name} has a damaged certificate, number ${index + 1}: copy it again`, { cause });
    }
  });
}

function blocksOf(name: string, pems: SecureContextOptions['ca']): readonly Record<'label' | 'pem', string>[] {
  return [pems ?? []].flat().flatMap((given) => {
    const bytes = Buffer.from(given);
    const isBinary = !bytes.includes('-----BEGIN') && !isUtf8(bytes);
    if (isBinary || OTHER_FORMATS.some((mark) => bytes.includes(mark))) {
      throw new TypeError(`${name} must be PEM and not DER or UTF-16, also in part: convert it`);
    }
    // A block that is commented out is withdrawn.
    const text = bytes
      .toString()
      .replaceAll('\0', '')
      .replaceAll(/^[^\S\n]*#.*/gm, '');
    const blocks = [...text.matchAll(BLOCK)].map(([, label = '', headers, body = '']) => {
      const head = headers === undefined ? '' : `${headers.trim().replace(/\s+DEK-Info/, '\nDEK-Info')}\n\n`;
      const base64 = body.replaceAll(/\s/g, '').replaceAll(/.{1,64}/g, '$&\n');
      return { label, pem: `-----BEGIN ${label}-----\n${head}${base64}-----END ${label}-----\n` };
    });
    const others = text.replaceAll(BLOCK, (block) => block.replaceAll(/[^\n]/g, '')).split('\n');
    const index = others.findIndex((line) => REMAINS.test(line));
    if (index !== -1) {
      throw new TypeError(`${name} has an incomplete or damaged PEM block at line ${index + 1}: copy it again`);
    }
    return blocks;
  });
}
