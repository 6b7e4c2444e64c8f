// The states of a version, and the actions that change versions or destroy the secret.

import { ArchiveRestore, CircleCheck, Flame, Trash2, Undo2 } from "lucide";
import { printedSecret } from "../../api/names";
import {
  activateVersion,
  destroySecret,
  destroyVersion,
  type SecretInfo,
  softDeleteVersion,
  undeleteVersion,
  type VersionInfo,
} from "../../api/secrets";
import { Badge, type Confirmation, confirm, type MenuItem, SafeText, type Tone, toast } from "../../components";
import { navigate } from "../../lib/router";
import { directoryHref, secretCommand, secretPath, splitName } from "./paths";
import type { OpenSecret } from "./reading";

/** A version above the active one was staged or rolled back. Only history tells which. */
export function stateOf({ state, version }: VersionInfo, { active }: SecretInfo): [label: string, tone: Tone] {
  if (state === "enabled") {
    if (version === active) return ["Active", "success"];
    return ["Inactive", version > (active ?? 0) ? "accent" : "neutral"];
  }
  const label = state.charAt(0).toUpperCase() + state.slice(1).replace("-", " ");
  return [label, state === "destroyed" ? "danger" : "warning"];
}

export function StateBadge({ version, info }: { version: VersionInfo; info: SecretInfo }) {
  const [label, tone] = stateOf(version, info);
  return (
    <Badge tone={tone} dot>
      {label}
    </Badge>
  );
}

async function change(secret: OpenSecret, done: string, confirmation: Confirmation): Promise<void> {
  // Secrets of different stages often differ only in their directory.
  const message = (
    <div class="stack tight">
      <strong>
        <SafeText text={printedSecret(secret.ref)} />
      </strong>
      {confirmation.message}
    </div>
  );
  if (await confirm({ ...confirmation, message })) toast(done);
  // Also after a failure, whose cause is often that the page was out of date.
  secret.reload();
}

export function activateItem(secret: OpenSecret, { version, state }: VersionInfo): MenuItem | false {
  const { ref, info, allowed } = secret;
  const isRollback = version < (info?.active ?? 0);
  const label = isRollback ? `Roll back to version ${version}` : `Activate version ${version}`;
  if (!allowed.has("activate") || state !== "enabled" || version === info?.active) return false;
  return {
    label,
    icon: isRollback ? Undo2 : CircleCheck,
    onSelect: () =>
      change(secret, `Version ${version} is active.`, {
        title: `${label}?`,
        message: `Readers get version ${version} from now on. No version is created or deleted.`,
        confirmLabel: isRollback ? "Roll back" : "Activate",
        cli: secretCommand("secret activate", ref, { operands: [version] }),
        action: () => activateVersion(ref, version, info ? (info.active ?? 0) : undefined),
      }),
  };
}

export function softDeleteItem(secret: OpenSecret, { version, state }: VersionInfo): MenuItem | false {
  const { ref, info, allowed } = secret;
  const [isActive, canName] = [version === info?.active, allowed.has("soft-delete")];
  if (!(canName || (isActive && allowed.has("soft-delete-active")))) return false;
  if (state !== "enabled" && state !== "disabled") return false;
  return {
    label: `Delete version ${version}`,
    icon: Trash2,
    startsGroup: true,
    onSelect: () =>
      change(secret, `Version ${version} is deleted.`, {
        title: `Delete version ${version}?`,
        message: `${isActive ? "This is the active version, so readers of the secret get an error" : "It cannot be read"} until it is undeleted.`,
        confirmLabel: "Delete",
        isDangerous: true,
        cli: secretCommand("secret soft-delete", ref, { operands: [canName && version] }),
        action: () => softDeleteVersion(ref, canName ? version : undefined),
      }),
  };
}

export function undeleteItem(secret: OpenSecret, { version, state }: VersionInfo): MenuItem | false {
  if (!secret.allowed.has("undelete") || state !== "deleted") return false;
  return {
    label: `Undelete version ${version}`,
    icon: ArchiveRestore,
    onSelect: () =>
      change(secret, `Version ${version} is restored.`, {
        title: `Undelete version ${version}?`,
        message: "It can be read again.",
        confirmLabel: "Undelete",
        cli: secretCommand("secret restore", secret.ref, { operands: [version] }),
        action: () => undeleteVersion(secret.ref, version),
      }),
  };
}

export function destroyVersionItem(secret: OpenSecret, { version, state }: VersionInfo): MenuItem | false {
  if (!secret.allowed.has("destroy-version") || state === "destroyed" || version === secret.info?.active) return false;
  return {
    label: `Destroy version ${version}`,
    icon: Flame,
    isDangerous: true,
    onSelect: () =>
      change(secret, `Version ${version} is destroyed.`, {
        title: `Destroy version ${version}?`,
        message: "Its value is removed permanently. This cannot be undone.",
        confirmLabel: "Destroy",
        isDangerous: true,
        cli: secretCommand("secret destroy-version", secret.ref, { operands: [version] }),
        action: () => destroyVersion(secret.ref, version),
      }),
  };
}

export function destroySecretItem({ ref, info, allowed }: OpenSecret): MenuItem | false {
  if (!allowed.has("delete") || info?.is_protected) return false;
  const path = printedSecret(ref);
  async function onSelect() {
    const isDestroyed = await confirm({
      title: "Destroy this secret?",
      message: (
        <>
          <strong>
            <SafeText text={path} />
          </strong>{" "}
          and all its versions are removed permanently. This cannot be undone.
        </>
      ),
      confirmLabel: "Destroy",
      isDangerous: true,
      typeToConfirm: path,
      cli: secretCommand("secret destroy", ref),
      action: () => destroySecret(ref),
    });
    if (!isDestroyed) return;
    toast(`${path} is destroyed.`);
    navigate(directoryHref(splitName(secretPath(ref))[0]), { replace: true });
  }
  return { label: "Destroy the secret", icon: Flame, isDangerous: true, onSelect };
}
