// The files with revocation lists that an operator imports, and the text that they paste to revoke a certificate.

import { expect, test } from "@playwright/test";
import { readLists } from "../../src/pages/certificates/listFile";
import { describeSshSerial, parseTarget, rejectAmbiguousSshSerial } from "../../src/pages/certificates/target";

const DER = Uint8Array.of(0x30, 0x81, 0x02, 0x30, 0x00);
const PEM = "-----BEGIN X509 CRL-----\r\nMIEC\r\nMAA=\r\n-----END X509 CRL-----\r\n";

test("a file gives the same CRLs in every encoding", () => {
  const utf16 = () => Buffer.from(`\ufeff${PEM}`, "utf16le");
  for (const bytes of [DER, Buffer.from(PEM), Buffer.from(`\ufeff${PEM}`), utf16(), utf16().swap16()]) {
    expect(readLists("crl", new Uint8Array(bytes))).toEqual(["MIECMAA="]);
  }
  expect(readLists("crl", new TextEncoder().encode(`${PEM}a comment\n${PEM}`))).toHaveLength(2);
});

test("a serial number can be pasted as OpenSSL and browsers show it", () => {
  expect(["serial=05B103\n", "05 B1 03", "05-b1-03"].map(parseTarget)).toEqual(
    ["05B103", "05:B1:03", "05-b1-03"].map((serial_number) => ({ serial_number })),
  );
});

test("an SSH serial number cannot be misread", () => {
  expect(describeSshSerial("ffffffffffffffff")).toBe("0xffffffffffffffff (decimal 18446744073709551615)");
  expect(describeSshSerial("10-2f@ca")).toBe("0x10-0x2f (decimal 16-47)@ca");
  expect(parseTarget(describeSshSerial("42"))).toEqual({ serial_number: "0x42" });
  for (const other of ["key-id:42@ca", "18446744073709551615"]) expect(describeSshSerial(other)).toBe(other);
  expect(() => rejectAmbiguousSshSerial("42")).toThrow("0x2a");
  for (const serial of ["7", "2a", "0x42", "18446744073709551615"]) rejectAmbiguousSshSerial(serial);
});

test("a private key is not taken for a list", () => {
  const keys = [new TextEncoder().encode(PEM.replaceAll("X509 CRL", "PRIVATE KEY")), Uint8Array.of(0x30, 3, 2, 1, 0)];
  for (const bytes of keys) {
    expect(() => readLists("crl", bytes)).toThrow("no CRL");
    expect(() => readLists("krl", bytes)).toThrow("not a KRL");
  }
});
