// The unsaved edits of a directory: what each needs, and how they are saved.

import { ApiError, hasPhrase } from "../../api/errors";
import type { ChangeLabel } from "../../api/history";
import { hasVersions, type Mount } from "../../api/mounts";
import { changeSecret, writeValue } from "../../api/secrets";
import type { Tone } from "../../components";
import { areEqual, type Bytes, decodeText } from "../../lib/bytes";
import { toError } from "../../lib/hooks";
import { parseFields } from "../secrets/fields";
import { nameProblem, refIn } from "../secrets/paths";
import { findVersion, loadSecret, type OpenSecret, type VersionValue } from "../secrets/reading";

export interface ValueEdit {
  /** The name of an `add` is still being typed. */
  kind: "add" | "change";
  /** `undefined` until something is typed. */
  bytes: Bytes | undefined;
  /** The value that it replaces, if that was read. */
  base?: VersionValue | undefined;
  /** The version that must be active. `undefined` if the user may not know it. */
  cas: number | undefined;
  /** Whether the row has a text control, as opposed to a button that opens the editor. */
  isInline: boolean;
  /** A warning of the file's parser. */
  warning?: string | null;
}

/** `state` is the one that the secret must still have. `undefined` if the user may not know it. */
type NameEdit = { state: string | undefined } & (
  | { kind: "move"; to: string }
  | { kind: "delete"; versions: number[] }
  | { kind: "destroy" }
);

/** `name` is the full name in the mount. */
export type NewEdit = { name: string } & (ValueEdit | NameEdit);

/** `failure` is why the last attempt did not save it. */
export type Edit = NewEdit & { id: number; failure?: Failure | undefined };

export interface Failure {
  /** `unknown`: the request may have taken effect. `skipped`: it was not sent. */
  kind: "conflict" | "rejected" | "unknown" | "skipped";
  message: string;
}

export const EDIT_LABELS: Record<Edit["kind"], [planned: string, done: string, tone: Tone]> = {
  add: ["Add", "Added", "success"],
  change: ["Change", "Changed", "accent"],
  move: ["Move", "Moved", "accent"],
  delete: ["Delete", "Deleted", "warning"],
  destroy: ["Destroy", "Destroyed", "danger"],
};

export const isValueEdit = (edit: Edit): edit is Edit & ValueEdit => edit.kind === "add" || edit.kind === "change";

/** Whether a value is one line of text without fields, which fits into a row. */
export function fitsInRow(bytes: Bytes | undefined): boolean {
  const text = bytes ? decodeText(bytes) : "";
  return text !== undefined && !/[\r\n]/.test(text) && !parseFields(text)?.length;
}

/** A blank new row is no change, and neither is a value as it was read. */
export function isChange(edit: Edit, directory: string): boolean {
  if (edit.kind === "add") return edit.name !== directory || !!edit.bytes?.length;
  return edit.kind !== "change" || (!!edit.bytes && !(edit.base && areEqual(edit.base.bytes, edit.bytes)));
}

/** Why the names of these edits cannot be saved, by ID. */
export function nameProblems(
  edits: readonly Edit[],
  directory: string,
  listedNames: ReadonlySet<string>,
): Map<number, string> {
  const taken = new Set(edits.flatMap((edit) => (edit.kind === "add" ? [] : edit.name)));
  const problems = new Map<number, string>();
  for (const edit of edits) {
    const name = edit.kind === "add" ? edit.name : edit.kind === "move" ? edit.to : undefined;
    if (name === undefined) continue;
    const problem = name === directory ? "This secret needs a name." : nameProblem(name);
    if (problem || taken.has(name)) problems.set(edit.id, problem ?? "Another change has this name.");
    // A failed save has its own explanation.
    else if (listedNames.has(name) && !edit.failure) problems.set(edit.id, "A secret with this name already exists.");
    taken.add(name);
  }
  return problems;
}

export type DirectorySecret = OpenSecret & { exists: boolean };

/** Loads the permissions and the metadata, but no value. Without the metadata, a secret is taken to exist. */
export async function openSecret(mount: Mount, name: string): Promise<DirectorySecret> {
  const ref = refIn(mount, name);
  const loaded = await loadSecret(ref);
  // The editor opens a secret again for each action.
  return { ref, mount, ...loaded, reload: () => undefined, refresh: async () => loaded.info };
}

export function requireExisting({ exists }: DirectorySecret): void {
  if (!exists) throw new Error("it no longer exists");
}

/** Why the active version cannot be read. */
export function readProblem({ exists, allowed, info }: DirectorySecret): string | undefined {
  if (!exists) return "it no longer exists";
  if (!allowed.has("get")) return "you may not read its value";
  return info && findVersion(info, info.active)?.state !== "enabled" ? "it has no active value" : undefined;
}

export function planValue(secret: DirectorySecret, bytes: Bytes | undefined, base?: VersionValue): NewEdit & ValueEdit {
  const { ref, info, allowed, exists } = secret;
  const isNew = !exists || (!info && !allowed.has("put"));
  if (!allowed.has(isNew ? "create" : "put")) throw new Error(`you may not ${isNew ? "create" : "change"} it`);
  const cas = isNew ? 0 : (base?.version ?? (info && (info.active ?? 0)));
  return { kind: isNew ? "add" : "change", name: ref.name, bytes, base, cas, isInline: fitsInRow(bytes) };
}

export function planDeletion(secret: DirectorySecret): NewEdit {
  const { ref, mount, info, allowed } = secret;
  requireExisting(secret);
  if (!hasVersions(mount)) throw new Error("a KV v1 secret can only be destroyed");
  const active = findVersion(info, info?.active);
  if (info && active?.state !== "enabled" && active?.state !== "disabled") throw new Error("it has no active value");
  // Naming the version takes another permission than deleting the active one.
  const versions = active && allowed.has("soft-delete") ? [active.version] : [];
  if (versions.length === 0 && !allowed.has("soft-delete-active")) throw new Error("you may not delete it");
  return { kind: "delete", name: ref.name, versions, state: info?.state };
}

export function planDestruction(secret: DirectorySecret): NewEdit {
  requireExisting(secret);
  if (!secret.allowed.has("delete")) throw new Error("you may not destroy it");
  if (secret.info?.is_protected) throw new Error("it is protected from deletion");
  return { kind: "destroy", name: secret.ref.name, state: secret.info?.state };
}

export async function planMove(secret: DirectorySecret, to: string): Promise<NewEdit> {
  const { ref, mount, info, allowed } = secret;
  requireExisting(secret);
  if (!allowed.has("get") || !allowed.has("delete")) throw new Error("a move needs permission to read and destroy it");
  const target = await openSecret(mount, to);
  if (!target.allowed.has("create")) throw new Error(`you may not create ${to}`);
  if (target.info) throw new Error(`${to} already exists`);
  return { kind: "move", name: ref.name, to, state: info?.state };
}

/** Saves one edit, and returns whether that changed anything. */
export async function saveEdit(mount: Mount, edit: Edit, label: ChangeLabel): Promise<boolean> {
  const ref = refIn(mount, edit.name);
  if (isValueEdit(edit)) {
    const { bytes = new Uint8Array(), cas } = edit;
    const { version, is_new } = await writeValue(ref, bytes, { activate: true, cas }, label);
    return is_new || version !== cas;
  }
  const if_state = edit.state;
  if (edit.kind === "move") await changeSecret("move", ref, { to: edit.to, if_state }, label);
  else if (edit.kind === "delete") await changeSecret("soft-delete", ref, { versions: edit.versions, if_state }, label);
  else await changeSecret("delete", ref, { if_state }, label);
  return true;
}

export function failureOf(edit: Edit, thrown: unknown): Failure {
  const error = toError(thrown);
  const { message } = error;
  if (hasPhrase(message, "otherActiveVersion") || hasPhrase(message, "changedState")) {
    const cause = edit.kind === "add" ? "a secret with this name already exists" : "it was changed while you edited";
    return { kind: "conflict", message: cause };
  }
  const isUnanswered = error instanceof ApiError && error.isUnavailable && error.code === "";
  const isUnknown = isUnanswered || (error instanceof ApiError && error.code === "outcome_unknown");
  return { kind: isUnknown ? "unknown" : "rejected", message };
}
