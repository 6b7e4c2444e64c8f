// Revokes a certificate after a confirmation, also one that the inventory does not show.

import { ignoreStatus } from "../../api/errors";
import { confirm, toast } from "../../components";
import { useRoute } from "../../lib/router";
import { option } from "../../lib/shell";
import { Code } from "../access/parts";
import { SettingsDialog, writeSettings } from "../access/SettingsDialog";
import type { Option, Settings } from "../access/settings";
import { caCommand, fetchFile, mountName, type OpenMount, shownSerial } from "./model";
import { type Certificate, titleOf } from "./search";
import { isCaCertificate, parseTarget, rejectAmbiguousSshSerial, type Target } from "./target";

const revokeCommand = (mount: OpenMount, target: Target) =>
  caCommand(
    mount,
    "revoke",
    "certificate" in target
      ? "FILE"
      : [option("--serial", target.serial_number || "SERIAL"), option("--issuer", target.issuer_ref)],
  );

/** Text that is pasted by mistake must not leave the browser if it has a private key. */
export function rejectPrivateKey(text: string): void {
  if (/PRIVATE KEY|PuTTY-User-Key-File/.test(text)) throw new Error("this text has a private key, so it was not sent");
}

/** Fetching a certificate needs no permission. If the mount lacks it, the revocation reports that. */
async function isCaTarget(mount: OpenMount, target: Target): Promise<boolean> {
  if (mount.kind === "ssh") return false;
  if ("certificate" in target) return isCaCertificate(target.certificate);
  const response = await fetchFile(mount, `cert/${target.serial_number}/raw/pem`).catch(ignoreStatus(400, 404));
  return isCaCertificate((await response?.text()) ?? "");
}

/** Resolves to the time of the revocation, to `null` if the certificate has expired, or to `undefined` if the user declined. */
export async function confirmRevocation(mount: OpenMount, target: Target, known?: Certificate) {
  const name = known && titleOf(known);
  const isCa = known ? known.kind === "ca" : await isCaTarget(mount, target);
  let time: string | null | undefined;
  await confirm({
    title: name ? `Revoke the certificate for ${name}?` : `Revoke this ${isCa ? "CA " : ""}certificate?`,
    message: (
      <div class="stack tight">
        {"serial_number" in target && <Code text={shownSerial(mount, target.serial_number)} />}
        <p>
          {isCa && "This also invalidates every certificate that this CA has issued, and stops it from issuing. "}
          {mount.kind === "ssh"
            ? "A host rejects it once it has fetched the KRL. Open sessions continue."
            : "Conclave rejects it immediately, and verifiers that check the CRL or OCSP once their cached copy is replaced."}{" "}
          This cannot be undone.
        </p>
      </div>
    ),
    confirmLabel: "Revoke",
    isDangerous: true,
    typeToConfirm: isCa ? (name ?? mountName(mount)) : undefined,
    cli: revokeCommand(mount, target),
    action: async () => {
      type Response = { data?: { revocation_time_rfc3339?: string } | null };
      const response = await writeSettings<Response>(`${mount.path}revoke`, {
        body: target,
        namespace: mount.namespace,
      });
      time = response.data?.revocation_time_rfc3339 ?? null;
      if (time) toast("Revoked the certificate.");
    },
  });
  return time;
}

/** A certificate names its own issuer. */
function targetOf({ target, issuer }: Settings): Target {
  const parsed = parseTarget(String(target ?? ""));
  return "serial_number" in parsed && issuer ? { ...parsed, issuer_ref: String(issuer) } : parsed;
}

interface RevokeDialogProps {
  mount: OpenMount;
  /** Without any, the user types a name. */
  issuers: Option[];
  onRevoked: () => void;
}

export function RevokeDialog({ mount, issuers, onRevoked }: RevokeDialogProps) {
  const [serial, isSsh] = [useRoute().query.get("serial"), mount.kind === "ssh"];
  async function save(body: Settings) {
    rejectPrivateKey(String(body.target));
    const target = targetOf(body);
    if (isSsh && "serial_number" in target) rejectAmbiguousSshSerial(target.serial_number);
    return (await confirmRevocation(mount, target)) === undefined ? false : onRevoked();
  }
  return (
    <SettingsDialog
      title="Revoke a certificate"
      submitLabel="Continue"
      path={`${mount.path}revoke`}
      initial={serial ? { target: (isSsh ? "0x" : "") + serial } : {}}
      common={[
        {
          name: "target",
          kind: "pem",
          label: "Serial number or certificate",
          description: isSsh
            ? "The number is hexadecimal after `0x`, or decimal as sshd logs it."
            : "The number is hexadecimal. Of a chain, the first certificate is revoked.",
          placeholder: "",
          isRequired: true,
        },
        {
          name: "issuer",
          kind: "text",
          label: "Signed by",
          description: "Needed only for a serial number that the inventory lacks.",
          options: issuers.length > 0 ? [{ value: "", label: "The issuer in the inventory" }, ...issuers] : undefined,
        },
      ]}
      hasOwnFields
      cli={(body) => revokeCommand(mount, targetOf(body))}
      save={save}
    />
  );
}
