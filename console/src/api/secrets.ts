// The `store/` routes of the native API. See docs/api/conclave.md.

import { type Bytes, fromBase64, toBase64 } from "../lib/bytes";
import { native } from "./client";
import { type ChangeLabel, changeHeaders } from "./history";

/** A secret, or with a name that is empty or ends in a slash, a directory. */
export interface SecretRef {
  /** Without slashes around it. Empty for the root namespace. */
  namespace: string;
  /** The mount's path in the namespace, with a trailing slash. */
  mount: string;
  name: string;
}

export interface VersionInfo {
  version: number;
  state: "enabled" | "disabled" | "deleted" | "expired" | "used-up" | "destroyed" | "unknown";
  created_ms: number;
  updated_ms: number;
  author: string | null;
  author_identity: string | null;
  description: string;
  expires_ms: number | null;
  reads_left: number | null;
  recoverable_until_ms: number | null;
}

export interface SecretInfo {
  name: string;
  /** The active version, even if it is deleted. A check-and-set names it. */
  active: number | null;
  created_ms: number;
  updated_ms: number;
  description: string;
  tags: string[];
  custom: Record<string, string>;
  metadata_version: number;
  max_versions: number | null;
  cas_required: boolean;
  version_ttl_ms: number | null;
  is_protected: boolean;
  /** Any change of the secret changes it. A move or a deletion names it. An older node sends none. */
  state?: string;
  /** In ascending order. */
  versions: VersionInfo[];
}

export interface MetadataEdit {
  description?: string;
  tags?: string[];
  /** `null` removes a key. */
  custom?: Record<string, string | null>;
  max_versions?: number;
  cas_required?: boolean;
  version_ttl_ms?: number;
  is_protected?: boolean;
}

export interface DirectorySecret {
  name: string;
  active: number | null;
  /** The highest version that is not deleted. */
  latest: number | null;
  created_ms: number;
  description: string;
  tags: string[];
  is_protected: boolean;
  /** The user may not read the metadata, so the fields other than `name` are placeholders. */
  is_metadata_hidden?: boolean;
}

export interface DirectoryPage {
  /** Full names, each with a trailing slash. */
  directories: string[];
  secrets: DirectorySecret[];
  next: string | null;
  /** The page is empty because the user may not list the directory. */
  is_list_denied?: boolean;
}

export interface SecretListPage {
  /** `versions` are those that are not deleted. With `is_metadata_hidden`, only `name` is known. */
  secrets: { name: string; active: number | null; versions: number[]; is_metadata_hidden?: boolean }[];
  next: string | null;
  /** The user may not list the directory itself. The page can still have secrets of its subdirectories. */
  is_list_denied?: boolean;
  denied_directories?: string[];
}

export interface SecretMatch extends SecretRef {
  path: string;
  active: number | null;
  /** The user may not read the metadata, so `active` is a placeholder. */
  is_metadata_hidden?: boolean;
  /** The matched parts of `path`, in code points. */
  ranges: [start: number, end: number][];
  matched_tags?: string[];
  /** The part of the description that matched. */
  matched_description?: string;
}

export type SecretAction =
  | "info"
  | "get"
  | "create"
  | "put"
  | "activate"
  | "soft-delete-active"
  | "soft-delete"
  | "undelete"
  | "destroy-version"
  | "delete"
  | "metadata"
  | "protect";

export interface VersionWritten {
  version: number;
  is_active: boolean;
  is_new: boolean;
}

const locationOf = ({ namespace, mount }: SecretRef) => ({ namespace, mount });

function call<T>(route: string, secret: SecretRef, fields: object = {}, signal?: AbortSignal): Promise<T> {
  return native(`store/${route}`, { body: { location: locationOf(secret), secret: secret.name, ...fields }, signal });
}

/** A step of a change that has several. */
export function changeSecret<T>(route: string, secret: SecretRef, fields: object, label: ChangeLabel): Promise<T> {
  const body = { location: locationOf(secret), secret: secret.name, ...fields };
  return native(`store/${route}`, { body, headers: changeHeaders(label) });
}

export function searchSecrets(query: string, limit: number, signal: AbortSignal) {
  return native<{ matches: SecretMatch[]; has_more: boolean }>("store/search", { body: { query, limit }, signal });
}

export function listDirectory(directory: SecretRef, after: string, limit: number, signal?: AbortSignal) {
  const body = { location: locationOf(directory), directory: directory.name, after, limit };
  return native<DirectoryPage>("store/directory", { body, signal });
}

/** Lists a directory and all below it. */
export function listRecursively(directory: SecretRef, after: string, limit: number, signal?: AbortSignal) {
  const body = { location: locationOf(directory), prefix: directory.name, after, limit };
  return native<SecretListPage>("store/list", { body, signal });
}

export const getInfo = (secret: SecretRef, signal?: AbortSignal) => call<SecretInfo>("info", secret, {}, signal);

/** What the node would allow the user to do with a secret of this name, whether or not it exists. */
export async function getPermissions(secret: SecretRef, signal?: AbortSignal): Promise<Set<SecretAction>> {
  return new Set((await call<{ actions: SecretAction[] }>("permissions", secret, {}, signal)).actions);
}

/** One audited read. Without `version`, it reads the active one. */
export async function readValue(secret: SecretRef, version?: number): Promise<{ version: number; bytes: Bytes }> {
  const body = { location: locationOf(secret), secrets: [{ name: secret.name, version }] };
  const { secrets } = await native<{ secrets: [{ version: number; value: string }] }>("store/get", { body });
  return { version: secrets[0].version, bytes: fromBase64(secrets[0].value) };
}

/** `cas` is the version that must be active, or 0 for none. */
export function writeValue(
  secret: SecretRef,
  bytes: Bytes,
  options: { activate: boolean; cas: number | undefined },
  label?: ChangeLabel,
): Promise<VersionWritten> {
  const fields = { value: toBase64(bytes), ...options };
  return label ? changeSecret("put", secret, fields, label) : call("put", secret, fields);
}

/** The limit of `env/parse`. */
const ENV_FILE_BYTES_MAX = 256 << 10;

/** By its extension. Any other file is a .env file. */
export function fileFormat({ name }: File): "json" | "yaml" | undefined {
  return /\.json$/i.test(name) ? "json" : /\.ya?ml$/i.test(name) ? "yaml" : undefined;
}

/** The variables of a .env, JSON or YAML file, as the CLI's parser reads them. Nothing is stored. */
export async function parseEnvFile(file: File): Promise<{ name: string; bytes: Bytes; warning: string | null }[]> {
  if (file.size > ENV_FILE_BYTES_MAX) throw new Error("the file has more than 256 KiB. Import it with the CLI");
  const body = { file: toBase64(new Uint8Array(await file.arrayBuffer())), format: fileFormat(file) };
  type Parsed = { variables: { name: string; value: string; warning: string | null }[] };
  const { variables } = await native<Parsed>("env/parse", { body });
  if (variables.length === 0) throw new Error("the file has no variables");
  return variables.map(({ name, value, warning }) => ({ name, bytes: fromBase64(value), warning }));
}

export const activateVersion = (secret: SecretRef, version: number, cas: number | undefined) =>
  call("activate", secret, { version, cas });
export const undeleteVersion = (secret: SecretRef, version: number) =>
  call("undelete", secret, { versions: [version] });
export const destroyVersion = (secret: SecretRef, version: number) => call("destroy-version", secret, { version });
export const destroySecret = (secret: SecretRef) => call("delete", secret);

/** Without `version`, it deletes the active one, which takes another permission. */
export function softDeleteVersion(secret: SecretRef, version?: number) {
  return call("soft-delete", secret, { versions: version === undefined ? [] : [version] });
}

/** `cas` is the expected `metadata_version`. */
export function editMetadata(secret: SecretRef, edit: MetadataEdit, cas: number) {
  return call("metadata", secret, { edit: { ...edit, cas } });
}
