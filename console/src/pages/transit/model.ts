// Transit keys as Vault's API describes them, and their routes and commands. See docs/api/vault-transit.md.

import { type Mount, mountPath } from "../../api/mounts";
import { type Argument, command, option } from "../../lib/shell";
import { operand } from "../access/scope";

/** The labels of the key types, with the default first. */
export const KEY_TYPES: Record<string, string> = {
  "aes256-gcm96": "AES-256-GCM: encrypts",
  "aes128-gcm96": "AES-128-GCM: encrypts",
  "chacha20-poly1305": "ChaCha20-Poly1305: encrypts",
  ed25519: "Ed25519: signs",
  "ecdsa-p256": "ECDSA P-256: signs",
  "ecdsa-p384": "ECDSA P-384: signs",
  "ecdsa-p521": "ECDSA P-521: signs",
  "rsa-2048": "RSA 2048: encrypts and signs",
  "rsa-3072": "RSA 3072: encrypts and signs",
  "rsa-4096": "RSA 4096: encrypts and signs",
  hmac: "HMAC only",
};

/** A key that may not exist. */
export interface KeyRef {
  mount: Mount;
  name: string;
}

/** The response of `keys/NAME`. */
export interface KeyDescription {
  type: string;
  /** The versions that are not retired. For a symmetric key, only their creation times in seconds. Absent for `hmac`. */
  keys?: Record<string, number | { creation_time: string; public_key?: string }>;
  latest_version: number;
  min_available_version: number;
  min_decryption_version: number;
  min_encryption_version: number;
  /** In seconds. */
  auto_rotate_period: number;
  derived: boolean;
  convergent_encryption?: boolean;
  deletion_allowed: boolean;
  exportable: boolean;
  allow_plaintext_backup: boolean;
  imported_key: boolean;
  /** Only for an imported key. */
  imported_key_allow_rotation?: boolean;
  log_every_use?: boolean;
  supports_encryption: boolean;
  supports_signing: boolean;
}

/** The response of `keys/NAME/usage`. */
export interface KeyUsage {
  in_use_days: number;
  encryption_limit: number;
  encryption_warning: number;
  notices: string[];
  /** All that are not trimmed, newest first. */
  versions: VersionUsage[];
}

export interface VersionUsage {
  version: number;
  creation_time: string;
  state: "in_use" | "unused" | "unknown";
  last_used_time: string | null;
  known_since: string | null;
  /** `null` if the key's type has no random nonces. */
  encryptions: number | null;
  encryptions_complete: boolean;
  backed_up: boolean;
  /** Newest first. */
  callers: KeyCaller[];
  callers_complete: boolean;
}

export interface KeyCaller {
  caller: string;
  operation: string;
  address: string | null;
  time: string;
}

export const KEY_OPERATIONS = ["encrypt", "decrypt", "rewrap", "sign", "verify", "hmac"] as const;
export type KeyOperation = (typeof KEY_OPERATIONS)[number];

/** What the user may do with a key. With `upsert`, encrypting creates it if it does not exist. */
export type KeyPermission = KeyOperation | "read" | "usage" | "config" | "rotate" | "trim" | "delete" | "upsert";

/** A key with what its page knows about it. */
export interface OpenKey extends KeyRef {
  /** `undefined` if the user may not read it. */
  description: KeyDescription | undefined;
  allowed: ReadonlySet<KeyPermission>;
  reload: () => void;
}

export interface KeyVersion {
  version: number;
  createdMs: number;
  publicKey: string | undefined;
  usage: VersionUsage | undefined;
}

/** The versions that either response names, newest first. Their numbers can have gaps. */
export function listVersions(description: KeyDescription | undefined, usage: KeyUsage | undefined): KeyVersion[] {
  const versions = new Map<number, KeyVersion>();
  for (const [number, entry] of Object.entries(description?.keys ?? {})) {
    const version = Number(number);
    const isTime = typeof entry === "number";
    const createdMs = isTime ? entry * 1000 : Date.parse(entry.creation_time);
    const publicKey = isTime ? undefined : entry.public_key || undefined;
    versions.set(version, { version, createdMs, publicKey, usage: undefined });
  }
  for (const entry of usage?.versions ?? []) {
    const { version, creation_time } = entry;
    const publicKey = versions.get(version)?.publicKey;
    versions.set(version, { version, createdMs: Date.parse(creation_time), publicKey, usage: entry });
  }
  return [...versions.values()].sort((left, right) => right.version - left.version);
}

/** Namespace, mount and name together, such as `eu/transit/orders`. */
export const keyPath = ({ mount, name }: KeyRef): string => mountPath(mount) + name;

/** `keyRoute(key, "keys", "rotate")` is `transit/keys/NAME/rotate`. It is relative to the mount's namespace. */
export const keyRoute = ({ mount, name }: KeyRef, directory = "keys", action?: string): string =>
  `${mount.path}${directory}/${name}${action ? `/${action}` : ""}`;

/** With a slash, a request would reach another route, such as `keys/NAME/rotate`. */
export const isKeyName = (name: string): boolean => /^[^/]+$/.test(name) && name !== "." && name !== "..";

export function mountCommand(verb: string, mount: Pick<Mount, "namespace" | "path">, ...parts: Argument[]): string {
  const path = mount.path.replace(/\/$/, "");
  const location = [option("--namespace", mount.namespace), path !== "transit" && option("--mount", path)];
  return command("conclave", "transit", verb, location, parts);
}

export function keyCommand(verb: string, { mount, name }: KeyRef, ...options: Argument[]): string {
  return name.startsWith("-")
    ? mountCommand(verb, mount, options, operand(name))
    : mountCommand(verb, mount, name, options);
}
