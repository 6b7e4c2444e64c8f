// The secrets engines of a namespace, and the removed mounts that can still be restored.

import { Database, ListOrdered, Pencil, Plus, Trash2 } from "lucide";
import { native } from "../../api/client";
import { type EngineKind, ofKind } from "../../api/kinds";
import {
  engineTraits,
  hasExternalEffects,
  hasVersions,
  isAuthMethod,
  issuesCertificates,
  isTransit,
  loadMounts,
  type Mount,
  mountPath,
  useMounts,
} from "../../api/mounts";
import { useSession } from "../../api/session";
import {
  Badge,
  Button,
  Card,
  Cli,
  confirm,
  EmptyState,
  ErrorBanner,
  Menu,
  None,
  SafeText,
  Table,
  toast,
} from "../../components";
import { formatDuration } from "../../lib/format";
import { useResource } from "../../lib/hooks";
import { setQuery, useRoute } from "../../lib/router";
import { command, option } from "../../lib/shell";
import { trimSlashes } from "../../lib/vaultLinks";
import { historyItem, objectHistoryHref } from "../history/links";
import { directoryHref, engineHref } from "../secrets/paths";
import { SplitBanner } from "../secrets/SplitBanner";
import { Expiry, RowName, useRowFilter } from "./parts";
import { creationRoute } from "./requests";
import { formHref, readSettings, SettingsDialog, useOpenForm, writeSettings } from "./SettingsDialog";
import { operand, useCapabilities, useScope } from "./scope";
import { type Settings, toOptions } from "./settings";

function Description({ mount: { description, is_default } }: { mount: Mount }) {
  // The default mount's built-in description quotes a command. Other backticks are the user's text.
  const text = is_default ? description.replace("`conclave get`", "conclave get") : description;
  return text ? <SafeText text={text} /> : <None />;
}

/** A path that stands for any mount, when asking whether the user may create one. */
const ANY_MOUNT = "sys/mounts/*";
/** A longer table renders only the rows in view, with one line each. */
const UNWINDOWED_ROWS_MAX = 200;

/** The badge of a mount. Each kind that has one also has a section, to which `engineHref` leads. */
const ENGINE_LABELS: Record<EngineKind, string | null> = {
  kv: null,
  transit: "Transit",
  pki: "PKI",
  ssh: "SSH",
  database: "Database",
  aws: "AWS",
  cubbyhole: null,
  identity: null,
  system: null,
};

interface RemovedMount {
  accessor: string;
  type: string;
  /** From the root namespace. */
  path: string;
  until_ms: number | null;
}

const READ_WINDOW = {
  name: "repeated_read_window",
  label: "Count repeated reads for",
  placeholder: "Off: each read has an audit entry",
  description:
    "After an audited read, the same caller's reads of that version are only counted for this long, such as 60s. They are faster, but a crash can lose the count. Turning it on or raising it needs `audit`.",
};

const nameOf = ({ path }: Mount) => path.slice(0, -1);
const routeOf = (mount: Mount) => `sys/mounts/${nameOf(mount)}`;

function describeRemoval(mount: Mount): string {
  if (!engineTraits(mount))
    return "This version does not know its type, so it cannot tell what is lost or left behind.";
  if (isTransit(mount)) {
    return "Every call with its keys fails. An operator can restore it for seven days. Then all its keys are destroyed, and what they encrypted can never be decrypted.";
  }
  if (issuesCertificates(mount)) {
    return "It issues and revokes nothing any more, and serves no revocation list. Its certificates are not revoked. An operator can restore it for seven days. Then its CA keys are destroyed.";
  }
  if (hasExternalEffects(mount)) {
    return "All its leases end, and the accounts that it created are dropped. An operator can restore its settings for seven days, but not those accounts.";
  }
  return mount.is_default
    ? "Vault clients and the console lose access to it immediately. The CLI and setec's API still serve its secrets."
    : "Nothing can read its secrets any more. An operator can restore it for seven days. Then all its secrets are destroyed, including protected ones.";
}

export function Mounts() {
  const scope = useScope();
  const { namespace } = scope;
  const { can_operate } = useSession().caller;
  const [chosen, form] = [useRoute().query.get("mount"), useOpenForm()];
  const all = useMounts();
  const filter = useRowFilter("Filter mounts");
  const mounts = all.filter(
    (mount) => mount.namespace === namespace && !isAuthMethod(mount) && !engineTraits(mount)?.is_built_in,
  );
  const can = useCapabilities([
    ANY_MOUNT,
    ...mounts.flatMap((mount) => [routeOf(mount), `${routeOf(mount)}/tune`, `${mount.path}config`]),
  ]);
  async function remove(mount: Mount) {
    const isRemoved = await confirm({
      title: `Remove the mount ${nameOf(mount)}?`,
      message: describeRemoval(mount),
      confirmLabel: "Remove",
      isDangerous: true,
      typeToConfirm: mountPath(mount).slice(0, -1),
      cli: scope.command("mount delete", operand(nameOf(mount))),
      action: () => writeSettings(routeOf(mount), { method: "DELETE", namespace }).then(() => loadMounts()),
    });
    if (isRemoved) toast(`Removed the mount ${nameOf(mount)}.`);
  }
  const open = (mount: Mount, form: string) => () => setQuery({ mount: mount.path, form }, { replace: false });
  const menu = (mount: Mount) => (
    <Menu
      label={`Actions for ${nameOf(mount)}`}
      items={[
        !!can?.(`${routeOf(mount)}/tune`, "update") && { label: "Edit", icon: Pencil, onSelect: open(mount, "tune") },
        mount.kv_version === 2 &&
          !!can?.(`${mount.path}config`, "update") && {
            label: "Rules for versions",
            icon: ListOrdered,
            onSelect: open(mount, "rules"),
          },
        historyItem(objectHistoryHref({ namespace, kind: "mount", name: mount.path })),
        !!can?.(routeOf(mount), "delete") && {
          label: "Remove",
          icon: Trash2,
          isDangerous: true,
          startsGroup: true,
          onSelect: () => remove(mount),
        },
      ]}
    />
  );
  const edited = mounts.find(({ path }) => path === chosen);
  return (
    <>
      {!namespace && <SplitBanner />}
      <Card
        flush
        title="Mounts"
        description="Each KV mount is a separate tree of secrets, with its own rules for versions. Other kinds of mounts are created in their own sections."
        actions={
          <>
            {filter.input}
            {can?.(ANY_MOUNT, "update") && (
              <Button variant="primary" icon={Plus} href={formHref("mount")}>
                New mount
              </Button>
            )}
          </>
        }
        footer={<Cli command={scope.command("mount list")} />}
      >
        <Table
          label="Mounts"
          columns={[
            {
              header: "Mount",
              cell: (mount) => (
                <>
                  <RowName text={mount.path} /> {mount.is_default && <Badge>Default</Badge>}
                  {!mount.kv_version && <Badge>{ofKind(ENGINE_LABELS, mount.kind) ?? mount.kind}</Badge>}{" "}
                  {!!mount.repeated_read_window && (
                    <Badge tone="warning">Counts reads ({formatDuration(mount.repeated_read_window * 1000)})</Badge>
                  )}
                </>
              ),
            },
            {
              header: "Description",
              from: 640,
              cell: (mount) => <Description mount={mount} />,
            },
            {
              header: "Versions",
              width: "150px",
              cell: (mount) =>
                hasVersions(mount) ? (
                  `Kept (KV v${mount.kv_version})`
                ) : mount.kv_version ? (
                  "Not kept (KV v1)"
                ) : (
                  <None />
                ),
            },
            { header: "", width: "56px", align: "right", cell: menu },
          ]}
          rows={mounts.filter(({ path, description }) => filter.matches(path, description))}
          rowKey={({ accessor }) => accessor}
          rowHref={(mount) => engineHref(mountPath(mount), [mount]) ?? directoryHref(mountPath(mount))}
          windowed={mounts.length > UNWINDOWED_ROWS_MAX}
          empty={filter.noMatches || <EmptyState icon={Database} title="No mounts" />}
        />
      </Card>
      {can_operate && <RemovedMounts mountCount={all.length} />}
      {form === "mount" && <NewMountDialog />}
      {edited && (form === "tune" || form === "rules") && <MountDialog mount={edited} isRules={form === "rules"} />}
    </>
  );
}

function NewMountDialog() {
  const scope = useScope();
  async function create({ path: typed, version, description, repeated_read_window }: Settings) {
    const path = trimSlashes(String(typed));
    const body = { type: "kv", description, options: { version }, config: { repeated_read_window } };
    await writeSettings(creationRoute("mounts", path), { body, namespace: scope.namespace });
    await loadMounts();
    toast(`Created the mount ${path}.`);
  }
  const versions = toOptions({ 2: "Keep earlier versions (KV v2)", 1: "Keep only the last value (KV v1)" }).reverse();
  return (
    <SettingsDialog
      title="New mount"
      submitLabel="Create"
      path={ANY_MOUNT}
      initial={{ version: "2" }}
      common={[
        { name: "path", kind: "text", isRequired: true, placeholder: "payments" },
        { name: "description", description: undefined },
        { name: "version", kind: "text", label: "Versions", options: versions },
        READ_WINDOW,
      ]}
      isOther={() => false}
      cli={({ path, version, description, repeated_read_window }) =>
        scope.command(
          "mount create",
          version === "1" && ["--kv-version", "1"],
          option("--description", description as string),
          option("--repeated-read-window", repeated_read_window as string),
          operand(String(path || "PATH")),
        )
      }
      save={create}
    />
  );
}

function MountDialog({ mount, isRules }: { mount: Mount; isRules: boolean }) {
  const scope = useScope();
  const path = isRules ? `${mount.path}config` : `${routeOf(mount)}/tune`;
  const rules = [
    {
      name: "max_versions",
      label: "Versions to keep",
      description: `A write beyond this destroys the oldest. With 0, a secret without its own limit keeps 10${mount.is_default ? ", or all if the CLI, the console or setec's API created it" : ""}.`,
    },
    { name: "delete_version_after", label: "Delete versions after" },
    { name: "cas_required", label: "Require check-and-set" },
    mount.is_default && {
      name: "apply_to_setec",
      label: "Apply to the CLI, the console and setec's API",
      description: "Without this, their writes ignore the rules above.",
    },
  ];
  return (
    <SettingsDialog
      title={<SafeText text={isRules ? `Rules for versions in ${mount.path}` : `Edit the mount ${mount.path}`} />}
      submitLabel="Save"
      path={path}
      read={(signal) => readSettings(path, scope.namespace, signal)}
      common={isRules ? rules : [{ name: "description", description: undefined }, !!mount.kv_version && READ_WINDOW]}
      isOther={({ name }) => isRules && name !== "apply_to_setec"}
      cli={(body, operands) => scope.command("api write", path, operands(body))}
      save={async (body) => {
        await writeSettings(path, { body, namespace: scope.namespace });
        await loadMounts();
        toast(`Saved the mount ${nameOf(mount)}.`);
      }}
    />
  );
}

/** Those of all namespaces, including auth methods. It loads again when `mountCount` changes. */
function RemovedMounts({ mountCount }: { mountCount: number }) {
  const removed = useResource(
    (signal) => native<{ mounts: RemovedMount[] }>("mounts/removed", { signal }),
    [mountCount],
  );
  async function restore({ accessor, path }: RemovedMount) {
    const isRestored = await confirm({
      title: `Restore ${path}?`,
      message:
        "It returns to its path with its contents. Revoked tokens and secret IDs do not return, and repeated reads are no longer counted.",
      confirmLabel: "Restore",
      cli: command("conclave", "mount", "restore", accessor),
      action: () => native("mounts/restore", { body: { mount: accessor } }).then(() => loadMounts()),
    });
    if (isRestored) toast(`Restored ${path}.`);
  }
  if (!removed.data?.mounts.length) return <ErrorBanner error={removed.error} />;
  return (
    <Card flush title="Recently removed" footer={<Cli command="conclave mount deleted" />}>
      <Table
        label="Removed mounts"
        columns={[
          { header: "Mount", cell: ({ path }) => <RowName text={path} /> },
          { header: "Type", from: 640, cell: ({ type }) => type },
          { header: "Destroyed", cell: ({ until_ms }) => <Expiry ms={until_ms} /> },
          {
            header: "",
            align: "right",
            cell: (mount) => (
              <Button size="small" onClick={() => restore(mount)}>
                Restore
              </Button>
            ),
          },
        ]}
        rows={removed.data.mounts}
        rowKey={({ accessor }) => accessor}
      />
    </Card>
  );
}
