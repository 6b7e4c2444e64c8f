// The state of a mount's CRLs or KRL, and the way out of "revocations may be missing" after a restore or a CA's import.

import { Download } from "lucide";
import { useState } from "preact/hooks";
import { encodePath, vault } from "../../api/client";
import { ignoreStatus } from "../../api/errors";
import { mountPath } from "../../api/mounts";
import {
  Badge,
  Banner,
  Button,
  Card,
  Cli,
  confirm,
  Dialog,
  ErrorBanner,
  FileDrop,
  None,
  SafeText,
  Table,
  Time,
  toast,
} from "../../components";
import { formatBytes, formatNumber, formatTime, plural } from "../../lib/format";
import { type Resource, useAction, useResource } from "../../lib/hooks";
import { RowName } from "../access/parts";
import { closeForm, formHref, readSettings, useOpenForm, writeSettings } from "../access/SettingsDialog";
import { Notices } from "../tasks/text";
import { readLists } from "./listFile";
import { caCommand, downloadRoute, fileStem, listRoute, type OpenMount } from "./model";

/** A request can have 96 MiB. */
const FILE_BYTES_MAX = 90 * 1024 * 1024;

interface RevocationList {
  /** Its name, or otherwise its ID. Empty for a KRL. */
  issuer: string;
  restore_time: string | null;
  /** When its CA was imported, if neither its last list nor a confirmation has followed. It is still published. */
  import_time?: string | null;
  /** These describe the last published list, if there is one. */
  published_time: string | null;
  next_update: string | null;
  entries: number | null;
}

export const isWithheld = ({ restore_time }: RevocationList): boolean => !!restore_time;

/** The data is `null` if the user may not read it. */
export type RevocationStatus = Resource<{ lists: RevocationList[] } | null>;

interface StatusProps {
  mount: OpenMount;
  status: RevocationStatus;
}

/** It loads again when the lists come into view, because revoking changes them. */
export function useRevocationStatus(mount: OpenMount, areListsShown: boolean): RevocationStatus {
  async function load(signal: AbortSignal) {
    if (!mount.can("revocation-status", "read")) return null;
    type Status = NonNullable<RevocationStatus["data"]>;
    const status = readSettings<Status>(`${mount.path}revocation-status`, mount.namespace, signal);
    return (await status.catch(ignoreStatus(403))) ?? null;
  }
  return useResource(load, [areListsShown], { keepPrevious: true });
}

export function RevocationWarnings({ mount, status }: StatusProps) {
  const [form, route] = [useOpenForm(), listRoute(mount)];
  const waiting = status.data?.lists.filter(isWithheld) ?? [];
  const imported = status.data?.lists.filter((list) => list.import_time) ?? [];
  const restoreTime = waiting[0]?.restore_time;
  const noun = route.toUpperCase();
  /** It confirms the import of this list's CA, or otherwise the restore. */
  async function confirmComplete(list?: RevocationList) {
    const body = list
      ? { only: "import", issuer_ref: list.issuer || undefined }
      : { only: imported.length > 0 ? "restore" : undefined };
    const isConfirmed = await confirm({
      title: "Confirm that no revocation is missing?",
      message: `A certificate that was revoked ${list ? "before the import" : "after the backup"} is then valid again. Confirm only if there is none, or you have revoked each one again.`,
      confirmLabel: "Confirm",
      isDangerous: true,
      typeToConfirm: mountPath(mount).slice(0, -1),
      // The command confirms every list of the mount, and a restore before an import.
      cli:
        imported.length > (list ? 1 : 0) || (list && waiting.length > 0)
          ? undefined
          : caCommand(mount, "revocation confirm"),
      action: () => writeSettings(`${mount.path}${route}/confirm`, { body, namespace: mount.namespace }),
    });
    if (!isConfirmed) return;
    toast("Confirmed that no revocation is missing.");
    status.reload();
  }
  const buttons = (list?: RevocationList) => (
    <div class="row wrap">
      {mount.can(`${route}/import`, "update") && (
        <Button size="small" href={formHref("import")}>
          Import a {noun}
        </Button>
      )}
      {mount.can(`${route}/confirm`, "update") && (
        <Button size="small" onClick={() => confirmComplete(list)}>
          {list ? "Confirm that nothing was revoked" : "Confirm that none is newer"}
        </Button>
      )}
    </div>
  );
  return (
    <>
      {status.error && (
        <ErrorBanner error={new Error(`it is unknown whether revocations are missing: ${status.error.message}`)} />
      )}
      {waiting.length > 0 && (
        <Banner tone="danger" title="Revocations may be missing">
          <div class="stack tight">
            <p>
              The cluster was restored or recovered{restoreTime && ` at ${formatTime(Date.parse(restoreTime))}`}, and
              may have lost the latest revocations.{" "}
              {mount.kind === "ssh"
                ? "This mount serves no KRL and no keys to trust, so hosts learn of no new revocation,"
                : `This mount withholds ${plural(waiting.length, "CRL")}, and verifiers fail once their copy expires,`}{" "}
              until an operator imports the last published {noun} or confirms that none is newer.
            </p>
            {buttons()}
          </div>
        </Banner>
      )}
      {imported.map((list) => (
        <Banner
          key={list.issuer}
          tone="warning"
          title={
            <SafeText
              text={`${list.issuer ? `The imported CA ${list.issuer}` : "An imported CA"} awaits its last ${noun}`}
            />
          }
        >
          <div class="stack tight">
            <p>
              The published {noun} lacks what was revoked before the import, so those certificates are accepted again.
            </p>
            {buttons(list)}
          </div>
        </Banner>
      ))}
      {form === "import" && <ImportDialog mount={mount} status={status} />}
    </>
  );
}

function ImportDialog({ mount, status }: StatusProps) {
  const route = listRoute(mount);
  const [file, setFile] = useState<File>();
  const [warnings, setWarnings] = useState<string[]>([]);
  const sending = useAction(async (chosen: File) => {
    setWarnings([]);
    if (chosen.size > FILE_BYTES_MAX) throw new Error(`the file has more than ${formatBytes(FILE_BYTES_MAX)}`);
    const lists = readLists(route, new Uint8Array(await chosen.arrayBuffer()));
    const doubts: string[] = [];
    let withheld: string[] = [];
    try {
      for (const list of lists) {
        type Result = {
          data: {
            entries: number;
            added: number;
            may_be_missing: boolean;
            warning: string | null;
            withheld_issuers?: string[];
          };
        };
        const options = { body: { [route]: list }, namespace: mount.namespace };
        const { data } = await vault<Result>(encodePath(`${mount.path}${route}/import`), options);
        toast(`Imported ${plural(data.entries, "entry", "entries")}. New: ${formatNumber(data.added)}.`);
        withheld = data.withheld_issuers ?? [];
        if (data.may_be_missing) doubts.push(data.warning ?? "import a newer list, or confirm that none is newer");
      }
    } finally {
      status.reload();
    }
    if (withheld.length > 0) doubts.push(`these issuers still wait for their CRL: ${withheld.join(", ")}`);
    if (doubts.length > 0) setWarnings(doubts);
    else closeForm();
  });
  return (
    <Dialog
      title={`Import a ${route.toUpperCase()}`}
      description={
        mount.kind === "ssh"
          ? "Take the newest one from a host that you trust: a KRL has no signature. Its revocations cannot be undone."
          : "Take each issuer's newest one from a mirror or a verifier. Its signature is checked, and its entries are added."
      }
      size="medium"
      onClose={closeForm}
      onSubmit={() => file && sending.run(file)}
      error={sending.error}
      cli={caCommand(mount, "revocation import", "FILE")}
      footer={
        <>
          <Button onClick={closeForm}>Cancel</Button>
          <Button type="submit" variant="primary" disabled={!file} isBusy={sending.isRunning}>
            Import
          </Button>
        </>
      }
    >
      <FileDrop
        label={file?.name ?? "Choose a file"}
        hint={mount.kind === "ssh" ? "The file that RevokedKeys names" : "CRLs in PEM, or one in DER"}
        onFile={(chosen) => {
          setFile(chosen);
          sending.clearError();
        }}
      />
      <Notices title="Revocations may still be missing" items={warnings} />
    </Dialog>
  );
}

function ListState({ list, isOverdue }: { list: RevocationList; isOverdue: boolean }) {
  const [label, tone] =
    isWithheld(list) || isOverdue
      ? ([isWithheld(list) ? "Withheld" : "Overdue", "danger"] as const)
      : list.import_time
        ? (["May be incomplete", "warning"] as const)
        : ([list.published_time ? "Published" : "Not published yet", "neutral"] as const);
  return (
    <Badge tone={tone} dot>
      {label}
    </Badge>
  );
}

const optionalTime = (time: string | null) => (time ? <Time ms={Date.parse(time)} /> : <None />);

interface ListsCardProps extends StatusProps {
  /** The name to show for a list's issuer. */
  nameOf: (issuer: string) => string;
  /** The issuers whose CRLs the node reports as overdue. */
  overdue?: string[] | undefined;
}

export function ListsCard({ mount, status, nameOf, overdue = [] }: ListsCardProps) {
  const isSsh = mount.kind === "ssh";
  const saving = useAction(async ({ issuer }: RevocationList) => {
    const [route, fileName] = isSsh
      ? ["krl", "conclave.krl"]
      : [`issuer/${issuer}/crl/pem`, `${fileStem(nameOf(issuer))}.crl`];
    await downloadRoute(mount, route, fileName);
    // Fetching a list publishes the revocations that were waiting.
    status.reload();
  });
  if (!status.data?.lists.length) return null;
  return (
    <>
      <Card
        flush
        title="Revocation lists"
        description="As last published. A download also has the revocations since then."
        footer={<Cli command={caCommand(mount, "revocation status")} />}
      >
        <Table
          label="Revocation lists"
          columns={[
            { header: isSsh ? "List" : "CRL of", cell: ({ issuer }) => <RowName text={nameOf(issuer)} /> },
            { header: "State", cell: (list) => <ListState list={list} isOverdue={overdue.includes(list.issuer)} /> },
            {
              header: "Entries",
              from: 640,
              cell: ({ entries }) => (entries === null ? <None /> : formatNumber(entries)),
            },
            { header: "Published", from: 900, cell: ({ published_time }) => optionalTime(published_time) },
            !isSsh && { header: "Expires", from: 640, cell: ({ next_update }) => optionalTime(next_update) },
            {
              header: "",
              width: "56px",
              align: "right",
              cell: (list) =>
                !isWithheld(list) && (
                  <Button
                    variant="ghost"
                    size="small"
                    icon={Download}
                    label={`Download the ${isSsh ? "KRL" : "CRL"}`}
                    onClick={() => saving.run(list)}
                  />
                ),
            },
          ]}
          rows={status.data.lists}
          rowKey={({ issuer }) => issuer}
        />
      </Card>
      <ErrorBanner error={saving.error} />
    </>
  );
}
