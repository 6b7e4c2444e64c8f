// The namespaces directly below the current one.

import { Layers, Pencil, Plus, Trash2 } from "lucide";
import { vault } from "../../api/client";
import { ignoreStatus } from "../../api/errors";
import { loadMounts } from "../../api/mounts";
import { Async, Button, Card, Cli, confirm, EmptyState, Menu, SafeText, Table, toast } from "../../components";
import { useResource } from "../../lib/hooks";
import { href, setQuery, useRoute } from "../../lib/router";
import { historyItem, objectHistoryHref } from "../history/links";
import { Badges, RowName, useRowFilter } from "./parts";
import { removedKeys } from "./requests";
import { readSettings, requireUnused, SettingsDialog, useOpenForm, writeSettings } from "./SettingsDialog";
import { operand, useCapabilities, useScope } from "./scope";
import type { Settings } from "./settings";

const PATH = "sys/namespaces";
/** A path that stands for any namespace, when asking what the user may do. */
const ANY_NAMESPACE = `${PATH}/*`;

interface Namespace {
  name: string;
  custom_metadata: Record<string, string> | null;
}

export function Namespaces() {
  const { namespace, command } = useScope();
  const [edited, form] = [useRoute().query.get("child"), useOpenForm()];
  const can = useCapabilities([ANY_NAMESPACE]);
  const filter = useRowFilter("Filter namespaces");
  const children = useResource(async (signal): Promise<Namespace[]> => {
    const request = vault<{ data: { key_info: Record<string, Namespace> } }>(`${PATH}?list=true`, {
      namespace,
      signal,
    });
    const listed = (await request.catch(ignoreStatus(404)))?.data.key_info ?? {};
    return Object.entries(listed).map(([key, child]) => ({ ...child, name: key.replace(/\/$/, "") }));
  }, []);
  const fullPath = (name: string) => (namespace ? `${namespace}/${name}` : name);
  async function reload() {
    children.reload();
    await loadMounts();
  }
  async function remove(name: string) {
    const isRemoved = await confirm({
      title: `Remove the namespace ${fullPath(name)}?`,
      message:
        "Its tokens are revoked immediately. An operator can restore it with the CLI for seven days. Then its secrets, policies and auth methods are destroyed.",
      confirmLabel: "Remove",
      isDangerous: true,
      typeToConfirm: fullPath(name),
      cli: command("namespace delete", operand(name)),
      action: () => writeSettings(`${PATH}/${name}`, { method: "DELETE", namespace }).then(reload),
    });
    if (isRemoved) toast(`Removed the namespace ${fullPath(name)}.`);
  }
  const open = (child?: string) => setQuery({ child, form: "namespace" }, { replace: false });
  const menu = ({ name }: Namespace) => (
    <Menu
      label={`Actions for ${name}`}
      items={[
        !!can?.(ANY_NAMESPACE, "patch") && { label: "Edit", icon: Pencil, onSelect: () => open(name) },
        historyItem(objectHistoryHref({ namespace, kind: "namespace", name })),
        !!can?.(ANY_NAMESPACE, "delete") && {
          label: "Remove",
          icon: Trash2,
          isDangerous: true,
          startsGroup: true,
          onSelect: () => remove(name),
        },
      ]}
    />
  );
  return (
    <Card
      flush
      title="Namespaces"
      description="A namespace has its own mounts, policies, auth methods and people."
      actions={
        <>
          {filter.input}
          {can?.(ANY_NAMESPACE, "update") && (
            <Button variant="primary" icon={Plus} onClick={() => open()}>
              New namespace
            </Button>
          )}
        </>
      }
      footer={<Cli command={command("namespace list")} />}
    >
      <Async
        resource={children}
        denied={
          <>
            This needs <code>list</code> on <code>{PATH}</code>.
          </>
        }
      >
        {(rows) => (
          <Table
            label="Namespaces"
            columns={[
              { header: "Namespace", cell: ({ name }) => <RowName text={fullPath(name)} /> },
              {
                header: "Metadata",
                width: "55%",
                from: 640,
                cell: ({ custom_metadata }) => (
                  <Badges values={Object.entries(custom_metadata ?? {}).map((pair) => pair.join("="))} />
                ),
              },
              { header: "", width: "56px", align: "right", cell: menu },
            ]}
            rows={rows.filter(({ name }) => filter.matches(name))}
            rowKey={({ name }) => name}
            rowHref={({ name }) => href("/access/mounts", { namespace: fullPath(name) })}
            windowed
            empty={filter.noMatches || <EmptyState icon={Layers} title="No namespaces below this one" />}
          />
        )}
      </Async>
      {form === "namespace" && <NamespaceDialog name={edited ?? undefined} onSaved={reload} />}
    </Card>
  );
}

/** Without `name`, it creates a namespace. */
function NamespaceDialog({ name, onSaved }: { name: string | undefined; onSaved: () => Promise<void> }) {
  const { namespace, command } = useScope();
  async function save({ name: typed, custom_metadata = {} }: Settings, stored: Settings | undefined) {
    const path = `${PATH}/${name ?? typed}`;
    if (!name) await requireUnused("namespace", path, namespace);
    // A merge patch removes the keys that it sets to null.
    const removed = Object.keys(stored?.custom_metadata ?? {}).map((key) => [key, null]);
    const body = { custom_metadata: { ...Object.fromEntries(removed), ...(custom_metadata as Settings) } };
    await writeSettings(path, { method: name ? "PATCH" : "POST", body, namespace });
    await onSaved();
    toast(`${name ? "Saved" : "Created"} the namespace ${name ?? typed}.`);
  }
  return (
    <SettingsDialog
      title={<SafeText text={name ? `Edit the namespace ${name}` : "New namespace"} />}
      submitLabel={name ? "Save" : "Create"}
      path={name ? `${PATH}/${name}` : ANY_NAMESPACE}
      read={name ? (signal) => readSettings(`${PATH}/${name}`, namespace, signal) : undefined}
      common={[
        !name && { name: "name", kind: "text", isRequired: true },
        { name: "custom_metadata", kind: "pairs", label: "Metadata" },
      ]}
      isOther={() => false}
      cli={({ name: typed, custom_metadata }, _operands, stored) =>
        command(
          name ? "namespace update" : "namespace create",
          Object.entries(custom_metadata ?? {}).map((pair) => `--metadata=${pair.join("=")}`),
          removedKeys(stored?.custom_metadata, custom_metadata).map((key) => `--remove-metadata=${key}`),
          operand(name ?? String(typed || "NAME")),
        )
      }
      save={save}
    />
  );
}
