// The roles of a PKI or SSH mount: their list, one role's settings, and the form that creates or edits one.

import { Lock, Pencil, Plus, ScrollText, SearchX, Trash2 } from "lucide";
import {
  Async,
  Button,
  Card,
  Cli,
  confirm,
  Denied,
  Drawer,
  EmptyState,
  Properties,
  type Property,
  SafeText,
  Table,
  toast,
} from "../../components";
import { formatDuration } from "../../lib/format";
import { useResource } from "../../lib/hooks";
import { hrefWithQuery, setQuery, useRoute } from "../../lib/router";
import { RowName, useRowFilter } from "../access/parts";
import {
  formHref,
  readSettings,
  requireUnused,
  SettingsDialog,
  type SettingsForm,
  useOpenForm,
  writeSettings,
} from "../access/SettingsDialog";
import { useCapabilities, useScope } from "../access/scope";
import { isEmpty, labelOf, type Settings } from "../access/settings";
import { HistoryButton, objectHistoryHref } from "../history/links";
import { caHref } from "./links";
import { type Engine, isRoleName, loadRoles, type OpenMount } from "./model";

const COMMON_FIELDS: Record<Engine, string[]> = {
  pki: [
    ...["allowed_domains", "allow_subdomains", "allow_bare_domains", "allow_wildcard_certificates"],
    ...["allow_ip_sans", "allow_localhost", "key_type", "ttl", "max_ttl"],
  ],
  ssh: [
    ...["allow_user_certificates", "allowed_users", "default_user", "default_extensions"],
    ...["allow_host_certificates", "allowed_domains", "allow_subdomains", "ttl", "max_ttl"],
  ],
};

/** A new role starts as the setup's does. By Vault's defaults, one for PKI would allow every IP address. */
const NEW_ROLE: Record<Engine, Settings> = {
  pki: { key_type: "any", allow_wildcard_certificates: false, allow_ip_sans: false, allow_localhost: false },
  ssh: { key_type: "ca", allow_user_certificates: true, default_extensions: { "permit-pty": "" } },
};

const roleRoute = (mount: OpenMount, name: string) => `${mount.path}roles/${name}`;

export function Roles({ mount }: { mount: OpenMount }) {
  const scope = useScope();
  const [name, form] = [useRoute().query.get("role") ?? "", useOpenForm()];
  const roles = useResource((signal) => loadRoles(mount, signal), []);
  const filter = useRowFilter("Filter roles");
  const empty = roles.data?.isListed ? (
    <EmptyState icon={ScrollText} tone="accent" title="No roles yet">
      Create one for each group of names that a caller may get certificates for.
    </EmptyState>
  ) : (
    <EmptyState icon={Lock} title="You may not list these roles">
      That needs <code>list</code> on <code>roles</code> in this mount.
    </EmptyState>
  );
  return (
    <>
      <Card
        flush
        title={<SafeText text={`Roles of ${mount.path}`} />}
        description={
          roles.data?.isListed === false
            ? "The roles that your policies name."
            : "A role decides which names and lifetimes its callers can get."
        }
        actions={
          <>
            {!!roles.data?.names.length && filter.input}
            {mount.creatableRole && (
              <Button variant="primary" icon={Plus} href={formHref("new-role")}>
                New role
              </Button>
            )}
          </>
        }
        footer={<Cli command={scope.command("api list", `${mount.path}roles`)} />}
      >
        <Async resource={roles}>
          {({ names }) => (
            <Table
              label="Roles"
              columns={[{ header: "Role", cell: (role) => <RowName text={role} /> }]}
              rows={names.filter((role) => filter.matches(role))}
              rowKey={(role) => role}
              rowHref={(role) => hrefWithQuery({ role })}
              windowed
              empty={filter.noMatches || empty}
            />
          )}
        </Async>
      </Card>
      {form === "new-role" ? (
        <RoleDialog mount={mount} name={undefined} onSaved={roles.reload} />
      ) : !isRoleName(name) ? null : form === "role" ? (
        <RoleDialog mount={mount} name={name} />
      ) : (
        <RoleDrawer key={name} mount={mount} name={name} onDeleted={roles.reload} />
      )}
    </>
  );
}

/** The common settings, and the others that are on or set. */
function describeRole(engine: Engine, role: Settings): Property[] {
  const others = Object.keys(role).filter((name) => !COMMON_FIELDS[engine].includes(name) && !isEmpty(role[name]));
  function describe(name: string, value: unknown): string {
    if (typeof value === "boolean") return value ? "Yes" : "No";
    if (/ttl$|duration$/.test(name)) return value ? formatDuration(Number(value) * 1000, 4) : "The mount's";
    if (isEmpty(value)) return "None";
    if (Array.isArray(value) || typeof value !== "object") return [value].flat().join(", ");
    const pairs = Object.entries(value as Settings);
    return pairs.map(([key, member]) => (member === "" ? key : `${key}=${member}`)).join(", ");
  }
  return [...COMMON_FIELDS[engine], ...others].map((name) => [
    labelOf({ name, kind: "text" }),
    <SafeText text={describe(name, role[name])} />,
  ]);
}

function RoleDrawer({ mount, name, onDeleted }: { mount: OpenMount; name: string; onDeleted: () => void }) {
  const scope = useScope();
  const route = roleRoute(mount, name);
  const uses = ["issue", "sign"].map((verb) => `${mount.path}${verb}/${name}`);
  const can = useCapabilities([route, ...uses]);
  const canRead = can?.(route, "read");
  const role = useResource(
    async (signal) => (canRead ? ((await readSettings(route, mount.namespace, signal)) ?? null) : undefined),
    [canRead],
  );
  const close = () => setQuery({ role: undefined });
  async function remove() {
    const isDeleted = await confirm({
      title: `Delete the role ${name}?`,
      message: "Its callers get no more certificates, and cannot renew theirs. Those that it issued stay valid.",
      confirmLabel: "Delete",
      isDangerous: true,
      cli: scope.command("api delete", route),
      action: () => writeSettings(route, { method: "DELETE", namespace: mount.namespace }),
    });
    if (!isDeleted) return;
    toast(`Deleted the role ${name}.`);
    close();
    onDeleted();
  }
  const buttons = (
    <>
      {can?.(route, "delete") && <Button icon={Trash2} label="Delete the role" onClick={remove} />}
      <HistoryButton href={objectHistoryHref({ namespace: mount.namespace, kind: "role", mount: mount.path, name })} />
      {mount.can("inventory", "read") && <Button href={caHref(mount, { role: name })}>Its certificates</Button>}
      {uses.some((path) => can?.(path, "update")) && (
        <Button href={caHref(mount, { tab: "issue", role: name })}>Use it</Button>
      )}
      {canRead && can?.(route, "update") && (
        <Button variant="primary" icon={Pencil} href={formHref("role")}>
          Edit
        </Button>
      )}
    </>
  );
  return (
    <Drawer
      title={<SafeText text={`Role ${name}`} />}
      onClose={close}
      cli={scope.command("api read", route)}
      footer={role.data !== null && buttons}
    >
      {canRead === false ? (
        <Denied>
          Its settings need <code>read</code> on <code>roles/NAME</code> in this mount.
        </Denied>
      ) : (
        <Async resource={role}>
          {(settings) =>
            settings ? (
              <div class="stack role-fields">
                <Properties items={describeRole(mount.kind, settings)} />
                <p class="muted small">All other settings are off or empty.</p>
              </div>
            ) : (
              <EmptyState icon={SearchX} title="There is no such role" />
            )
          }
        </Async>
      )}
    </Drawer>
  );
}

/** Without a name, it creates a role. */
function RoleDialog({ mount, name, onSaved }: { mount: OpenMount; name: string | undefined; onSaved?: () => void }) {
  const scope = useScope();
  const { namespace, kind } = mount;
  async function save({ name: typed, ...body }: Settings, stored: Settings | undefined) {
    const role = name ?? String(typed);
    if (!isRoleName(role)) throw new Error("a role's name cannot have a slash, or be “.” or “..”");
    // The node would store such a line as one domain, which matches no host.
    const commaLines = (settings?: Settings) =>
      [settings?.allowed_domains].flat().filter((line) => String(line).includes(","));
    if (kind === "pki" && commaLines(body).some((line) => !commaLines(stored).includes(line))) {
      throw new Error("enter one allowed domain on each line, without commas");
    }
    if (name === undefined) await requireUnused("role", roleRoute(mount, role), namespace);
    await writeSettings(roleRoute(mount, role), { body, namespace });
    toast(`Saved the role ${role}.`);
    onSaved?.();
  }
  async function read(signal?: AbortSignal) {
    const role = await readSettings(roleRoute(mount, name ?? ""), namespace, signal);
    if (!role) throw new Error("there is no such role");
    return role;
  }
  const common: SettingsForm["common"] = [
    name === undefined && { name: "name", kind: "text", description: undefined, isRequired: true },
    ...COMMON_FIELDS[kind].flatMap((field): SettingsForm["common"] => {
      // A stored size rarely fits another type of key, so the two are changed together.
      if (field === "key_type") return [field, "key_bits"];
      return [field === "default_extensions" ? { name: field, kind: "pairs" } : field];
    }),
  ];
  return (
    <SettingsDialog
      title={<SafeText text={name === undefined ? `New role in ${mount.path}` : `Edit the role ${name}`} />}
      submitLabel={name === undefined ? "Create" : "Save"}
      path={roleRoute(mount, name ?? mount.creatableRole?.replace("*", "name") ?? "name")}
      read={name === undefined ? undefined : read}
      initial={NEW_ROLE[kind]}
      common={common}
      isOther={(field) => field.name !== "key_type"}
      cli={({ name: typed, ...body }, operands) =>
        scope.command("api write", roleRoute(mount, name ?? String(typed || "NAME")), operands(body))
      }
      save={save}
    />
  );
}
