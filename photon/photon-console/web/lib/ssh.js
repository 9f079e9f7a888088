// Generates SSH keys in the browser, so that no private key reaches the cloud.

import { ApiError } from "./http.js";

const ALGORITHM = "ssh-ed25519";
const COMMENT = "photon";
const SEED_BYTES = 32;
const BLOCK_BYTES = 8;

/** @type {(text: string) => number[]} */
const ascii = (text) => [...new TextEncoder().encode(text)];
/** @type {(value: number) => number[]} */
const uint32 = (value) => [24, 16, 8, 0].map((shift) => (value >>> shift) & 0xff);
/** @type {(...values: number[][]) => number[]} */
const lengthPrefixed = (...values) => values.flatMap((bytes) => [...uint32(bytes.length), ...bytes]);
/** @type {(bytes: number[]) => string} */
const toBase64 = (bytes) => btoa(String.fromCharCode(...bytes));
/** @type {(format: "raw" | "pkcs8", key: CryptoKey) => Promise<number[]>} */
const exportKey = async (format, key) => [...new Uint8Array(await crypto.subtle.exportKey(format, key))];

/**
 * Returns a line for `authorized_keys`, and an unencrypted key file in the format of OpenSSH's PROTOCOL.key.
 * @returns {Promise<{publicKey: string, privateKey: string}>}
 */
export async function generateSshKey() {
  const pair = await crypto.subtle.generateKey("Ed25519", true, ["sign", "verify"]).catch(() => {
    throw new ApiError({ field: "key", message: "This browser cannot generate Ed25519 keys. Import one on the SSH keys tab." });
  });
  const point = await exportKey("raw", pair.publicKey);
  // RFC 8410 §7: the document ends with the seed.
  const seed = (await exportKey("pkcs8", pair.privateKey)).slice(-SEED_BYTES);
  const publicPart = lengthPrefixed(ascii(ALGORITHM), point);
  const check = uint32(0);
  const privatePart = [...check, ...check, ...publicPart, ...lengthPrefixed([...seed, ...point], ascii(COMMENT))];
  for (let padding = 1; privatePart.length % BLOCK_BYTES; padding++) privatePart.push(padding);
  const noEncryption = lengthPrefixed(ascii("none"), ascii("none"), []);
  const file = [...ascii("openssh-key-v1\0"), ...noEncryption, ...uint32(1), ...lengthPrefixed(publicPart, privatePart)];
  const body = toBase64(file).replace(/.{1,70}/g, "$&\n");
  return {
    publicKey: `${ALGORITHM} ${toBase64(publicPart)} ${COMMENT}`,
    privateKey: `-----BEGIN OPENSSH PRIVATE KEY-----\n${body}-----END OPENSSH PRIVATE KEY-----\n`,
  };
}
