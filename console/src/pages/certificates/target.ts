// Reads the certificate or serial number that a user pastes to revoke it.

export type Target = { serial_number: string; issuer_ref?: string | undefined } | { certificate: string };

const PEM_CERTIFICATE = /-----BEGIN CERTIFICATE-----([^-]*)-----END CERTIFICATE-----/;

/** The DER of a basic constraints extension with `cA` set, in hexadecimal. It may be marked as critical. */
const CA_EXTENSION = /06 03 55 1d 13 (01 01 .. )?04 .. 30 .. 01 01 (?!00)/;

export function parseTarget(pasted: string): Target {
  const text = pasted.trim();
  // OpenSSL prints `serial=` before the number, and browsers put spaces between its bytes.
  const serial = text.replace(/^serial=| \(decimal \d+\)$/gi, "").replace(/(?<=\b[\da-f]{2}) (?=[\da-f]{2}\b)/gi, ":");
  if (/^[\w:-]*$/.test(serial)) return { serial_number: serial };
  // A server's file continues with the chain.
  return { certificate: PEM_CERTIFICATE.exec(text)?.[0] ?? text };
}

/** The API has an SSH serial number in hexadecimal, and sshd logs it in decimal. Other entries of a KRL stay as they are. */
export const describeSshSerial = (serial: string): string =>
  serial.replace(/^(?:0x)?([\da-f]{1,16})(?:-([\da-f]{1,16}))?(?=@|$)/i, (_, first: string, last?: string) => {
    const numbers = (last ? [first, last] : [first]).map((digits) => `0x${digits}`);
    return `${numbers.join("-")} (decimal ${numbers.map(BigInt).join("-")})`;
  });

/** With more than 16 digits, a number can only be decimal. */
export function rejectAmbiguousSshSerial(serial: string): void {
  if (!/^\d{1,16}$/.test(serial) || BigInt(serial) < 10) return;
  throw new Error(
    `${serial} is ambiguous. Enter 0x${BigInt(serial).toString(16)} if it is decimal, as sshd logs it, or 0x${serial} if it is hexadecimal`,
  );
}

/** It searches the bytes instead of parsing them, because a false match only asks the user for more confirmation. */
export function isCaCertificate(pem: string): boolean {
  const base64 = PEM_CERTIFICATE.exec(pem)?.[1] ?? "";
  try {
    return CA_EXTENSION.test(
      Array.from(atob(base64), (byte) => byte.charCodeAt(0).toString(16).padStart(2, "0")).join(" "),
    );
  } catch {
    throw new Error("this certificate is not valid PEM");
  }
}
