// The issuers of a PKI mount with their chains and CRLs, and its ACME directory.

import { Award, Download, RefreshCw } from "lucide";
import { encodePath, vault } from "../../api/client";
import { ignoreStatus } from "../../api/errors";
import { mountPath, useMounts } from "../../api/mounts";
import { useSession } from "../../api/session";
import {
  Async,
  Badge,
  Button,
  Card,
  Cli,
  type Column,
  EmptyState,
  ErrorBanner,
  Menu,
  Properties,
  SafeText,
  Table,
  Time,
  toast,
} from "../../components";
import { download } from "../../lib/bytes";
import { sentence } from "../../lib/format";
import { useAction, useResource } from "../../lib/hooks";
import { visibleText } from "../../lib/invisible";
import { href } from "../../lib/router";
import { Badges, Code, RowName } from "../access/parts";
import { closeForm, formHref, readSettings, useOpenForm } from "../access/SettingsDialog";
import { PlanDialog } from "../tasks/PlanDialog";
import { CopyField, Notices } from "../tasks/text";
import { type CertificateHealth, type IssuerReference, loadHealth } from "./health";
import { loadIssuers, nameOf, type PkiIssuer, referenceOf, uniqueName } from "./issuers";
import { caCommand, downloadRoute, fetchFile, fileStem, mountName, type OpenMount, pemFile } from "./model";
import { ListsCard, type RevocationStatus } from "./Revocations";

type IssuerRow = PkiIssuer & { finding: CertificateHealth["expiring_issuers"][number] | undefined };

/** The node reports only problems, and only those of issuers in use, so no state is "Valid". */
function IssuerState({ revoked, key_id, finding }: IssuerRow) {
  const [label, tone] =
    revoked || finding?.revoked_in
      ? ([revoked ? "Revoked" : "Chain revoked", "danger"] as const)
      : finding
        ? (["Needs a successor", "warning"] as const)
        : ([key_id ? "Has its key" : "No key here", "neutral"] as const);
  return (
    <Badge tone={tone} dot>
      {label}
    </Badge>
  );
}

const COLUMNS: Column<IssuerRow>[] = [
  {
    header: "Issuer",
    cell: (issuer) => (
      <span class="two-lines">
        <span>
          <RowName text={nameOf(issuer)} /> {issuer.is_default && <Badge tone="accent">Default</Badge>}
        </span>
        <span class="muted from-640">
          <Code text={[issuer.issuer_name, issuer.id].filter(Boolean).join(" · ")} />
        </span>
      </span>
    ),
  },
  { header: "State", cell: (issuer) => <IssuerState {...issuer} /> },
  { header: "Expires", from: 640, cell: ({ not_after }) => <Time ms={Date.parse(not_after)} /> },
];

export function PkiIssuers({ mount, status }: { mount: OpenMount; status: RevocationStatus }) {
  const issuers = useResource((signal) => loadIssuers(mount, signal), []);
  const { can_operate } = useSession().caller;
  const health = useResource(async (signal) => (can_operate ? loadHealth(signal) : undefined), []);
  const isLocal = (item: Pick<IssuerReference, "mount">) => item.mount === mountPath(mount);
  // The banner about revocations covers imports.
  const problems = health.data?.problems?.filter((problem) => isLocal(problem) && problem.kind !== "import") ?? [];
  const isUnchecked =
    !health.isLoading && (!health.data?.problems || health.data.unreadable_mounts.includes(mountPath(mount)));
  const findingOf = (issuer: PkiIssuer) =>
    health.data?.expiring_issuers.find((item) => isLocal(item) && item.issuer === referenceOf(issuer));
  const all = issuers.data ?? [];
  const form = useOpenForm();
  const rootPath = `${mountName(mount)}-root/`;
  const hasRootMount = useMounts().some(({ namespace, path }) => namespace === mount.namespace && path === rootPath);
  const canChange = mount.can("intermediate/set-signed", "update");
  const saving = useAction(async (issuer: PkiIssuer, isChain: boolean) => {
    const [route, stem] = [`issuer/${issuer.id}`, fileStem(uniqueName(issuer, all))];
    if (!isChain) return downloadRoute(mount, `${route}/pem`, `${stem}.pem`);
    const url = encodePath(`${mount.path}${route}/json`);
    const { data } = await vault<{ data: { ca_chain: string[] } }>(url, { namespace: mount.namespace });
    download(`${stem}-chain.pem`, pemFile(data.ca_chain));
  });
  const signers = all.filter(({ key_id }) => key_id);
  // A verifier rejects the certificates of an issuer whose CRL it lacks, so a withheld one fails the whole file.
  const savingCrls = useAction(async () => {
    const crls = new Set<string>();
    for (const issuer of signers) {
      const response = await fetchFile(mount, `issuer/${issuer.id}/crl/pem`).catch(ignoreStatus(400));
      if (response) crls.add(await response.text());
      else toast(`${uniqueName(issuer, all)} is left out, because it cannot sign a CRL.`, "warning");
    }
    crls.delete("");
    if (crls.size === 0) throw new Error("this mount publishes no CRL");
    download(`${fileStem(mountName(mount))}.crl`, pemFile([...crls]));
    status.reload();
  });
  const menu = (issuer: PkiIssuer) => (
    <Menu
      label={`Download ${visibleText(uniqueName(issuer, all))}`}
      class="button secondary small"
      items={[
        { label: "Certificate", icon: Download, onSelect: () => saving.run(issuer, false) },
        { label: "Chain", icon: Download, onSelect: () => saving.run(issuer, true) },
      ]}
    >
      Download
    </Menu>
  );
  function listName(reference: string) {
    const issuer = all.find((candidate) => referenceOf(candidate) === reference);
    return issuer ? uniqueName(issuer, all) : reference;
  }
  const setupHref = href("/pki/setup", { namespace: mount.namespace, mount: mount.path });
  const empty = (
    <EmptyState
      icon={Award}
      tone="accent"
      title="No issuer yet"
      action={canChange && <Button href={setupHref}>Set up a CA in this mount</Button>}
    >
      A mount issues certificates once it has a CA certificate and its key.
    </EmptyState>
  );
  const canRenew =
    canChange && (hasRootMount || signers.length < all.length) && all.some((issuer) => issuer.is_default);
  return (
    <>
      <Notices
        title="This mount needs attention"
        items={problems.map(({ message, advice }) => `${sentence(message)} ${advice}`)}
      />
      <Card
        flush
        title={<SafeText text={`Issuers of ${mount.path}`} />}
        description={
          <>
            Clients trust the root. Servers present the rest of the chain.
            {isUnchecked &&
              ` Whether the chains are valid is unknown${can_operate ? "" : " without the permission operate"}.`}
          </>
        }
        actions={
          <>
            {signers.length > 0 && (
              <Button size="small" icon={Download} isBusy={savingCrls.isRunning} onClick={() => savingCrls.run()}>
                Download all CRLs
              </Button>
            )}
            {canRenew && (
              <Button size="small" icon={RefreshCw} href={formHref("renew")}>
                New intermediate
              </Button>
            )}
          </>
        }
        footer={<Cli command={caCommand(mount, "issuer list")} />}
      >
        <Async resource={issuers} rows={2}>
          {(rows) => (
            <Table
              label="Issuers"
              columns={[...COLUMNS, { header: "", align: "right", cell: menu }]}
              rows={rows.map((issuer) => ({ ...issuer, finding: findingOf(issuer) }))}
              rowKey={({ id }) => id}
              empty={empty}
            />
          )}
        </Async>
      </Card>
      <ErrorBanner error={saving.error ?? savingCrls.error ?? health.error} />
      <ListsCard
        mount={mount}
        status={status}
        nameOf={listName}
        overdue={health.data?.stale_lists.filter(isLocal).map(({ issuer }) => issuer)}
      />
      {mount.can("config/acme", "read") && <AcmeCard mount={mount} />}
      {form === "renew" && (
        <PlanDialog
          title={`Give ${mount.path} a new intermediate CA?`}
          route="pki/renew"
          request={{ mount: mountName(mount) }}
          confirmLabel="Create"
          cli={caCommand(mount, "renew-issuer")}
          doneMessage="The new intermediate is the default issuer."
          onDone={() => {
            issuers.reload();
            health.reload();
            status.reload();
          }}
          onClose={closeForm}
        >
          It gets a new key, keeps the subject and restrictions, and becomes the default issuer. Existing certificates
          stay valid, and the current issuer still signs its CRL.
        </PlanDialog>
      )}
    </>
  );
}

interface AcmeSettings {
  enabled: boolean;
  default_directory_policy: string;
  allowed_roles: string[];
  eab_policy: string;
  /** These override `eab_policy`. */
  eab_exempt_roles?: string[];
  eab_required_roles?: string[];
}

async function loadAcme(mount: OpenMount, signal: AbortSignal) {
  const read = <T,>(route: string) =>
    readSettings<T>(mount.path + route, mount.namespace, signal).catch(ignoreStatus(403));
  const settings = await read<AcmeSettings>("config/acme");
  if (!settings?.enabled) return null;
  const cluster = mount.can("config/cluster", "read") ? await read<{ path: string }>("config/cluster") : undefined;
  return { ...settings, base: cluster?.path.replace(/\/$/, "") };
}

function AcmeCard({ mount }: { mount: OpenMount }) {
  const { data, error } = useResource((signal) => loadAcme(mount, signal), []);
  if (!data) return <ErrorBanner error={error} />;
  const { base, default_directory_policy: policy, eab_policy, allowed_roles } = data;
  const directory = policy === "forbid" ? "roles/ROLE/acme/directory" : "acme/directory";
  const names = policy.startsWith("role:")
    ? `Those of the role ${policy.slice("role:".length)}`
    : policy === "forbid"
      ? "Those of the role in the URL"
      : "Any name";
  return (
    <Card title="ACME" description="For certbot, lego, Caddy and cert-manager. Each order must pass a challenge.">
      {base ? (
        <CopyField label="Directory URL" value={`${base}/${directory}`} />
      ) : (
        <p>
          The directory is <code>{directory}</code> below the URL in <code>config/cluster</code>, which you may not
          read.
        </p>
      )}
      <Properties
        items={[
          ["Names", <SafeText text={names} />],
          [
            "New accounts",
            eab_policy === "not-required" ? "Anyone who reaches the cluster" : "Only with a binding key",
          ],
          !!data.eab_exempt_roles?.length && ["Roles open to anyone", <Badges values={data.eab_exempt_roles} />],
          !!data.eab_required_roles?.length && [
            "Roles that need a binding key",
            <Badges values={data.eab_required_roles} />,
          ],
          ["Roles with a directory", allowed_roles.includes("*") ? "All" : <Badges values={allowed_roles} />],
        ]}
      />
    </Card>
  );
}
