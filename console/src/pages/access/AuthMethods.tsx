// The auth methods of a namespace, and the forms that enable, configure and tune them.

import { Plus, Settings2, SlidersHorizontal, Trash2 } from "lucide";
import { ofKind } from "../../api/kinds";
import { authTraits, loadMounts, type Mount, useMounts } from "../../api/mounts";
import { useSession } from "../../api/session";
import { loadItems, task } from "../../api/tasks";
import {
  Async,
  Banner,
  Button,
  Card,
  Cli,
  confirm,
  Denied,
  EmptyState,
  Icon,
  Loading,
  lazy,
  Menu,
  SafeText,
  Tabs,
  toast,
} from "../../components";
import { type Resource, useResource } from "../../lib/hooks";
import { navigate, useRoute } from "../../lib/router";
import { option } from "../../lib/shell";
import { trimSlashes } from "../../lib/vaultLinks";
import { historyItem, objectHistoryHref } from "../history/links";
import type { Person } from "../people/model";
import type { Frame } from "./Collection";
import {
  ANY_METHOD,
  authMountsIn,
  configPath,
  isTokenMethod,
  METHODS,
  type MethodTab,
  methodName,
  methodOf,
  offeredTabs,
  tabPaths,
  tabsOf,
  tunePath,
} from "./methods";
import { SideLink } from "./parts";
import { Roles } from "./Roles";
import { creationRoute } from "./requests";
import { formHref, openForm, readSettings, SettingsDialog, useOpenForm, writeSettings } from "./SettingsDialog";
import { StoredSettings } from "./StoredSettings";
import { operand, useCapabilities, useScope } from "./scope";
import { type Settings, toOptions } from "./settings";

const Lockout = lazy(async () => (await import("./Lockout")).Lockout);
const DirectoryCheck = lazy(async () => (await import("./DirectoryCheck")).DirectoryCheck);

const MARKER_HINT =
  "The setup task recognizes its auth method by this text. If you change it, the task no longer manages it.";

export function AuthMethods() {
  const scope = useScope();
  const { query } = useRoute();
  const form = useOpenForm();
  const all = authMountsIn(useMounts(), scope.namespace);
  const can = useCapabilities([ANY_METHOD, ...tabPaths(all)]);
  if (!can) {
    return (
      <Card flush>
        <Loading />
      </Card>
    );
  }
  const canEnable = can(ANY_METHOD, "update") && can(ANY_METHOD, "sudo");
  const mounts = all
    .filter((mount) => canEnable || offeredTabs(mount, can).length > 0)
    .sort((a, b) => Number(isTokenMethod(a)) - Number(isTokenMethod(b)));
  const selected = mounts.find(({ path }) => path === query.get("mount")) ?? mounts[0];
  if (!selected) {
    return (
      <Card flush>
        <Denied>Your policies do not allow listing the roles of any auth method.</Denied>
      </Card>
    );
  }
  return (
    <div class="split">
      <Card flush>
        {canEnable && (
          <div class="side-header stack">
            <Button icon={Plus} href={formHref("enable")}>
              Enable a method
            </Button>
          </div>
        )}
        <ul class="side-list" aria-label="Auth methods">
          {mounts.map((mount) => (
            <SideLink key={mount.path} href={scope.href("/auth", { mount: mount.path })} isCurrent={mount === selected}>
              <Icon icon={methodOf(mount).icon} />
              <span class="two-lines grow">
                <SafeText text={mount.path.slice("auth/".length)} />
                <span class="muted small">{methodOf(mount).label}</span>
              </span>
            </SideLink>
          ))}
        </ul>
      </Card>
      <AuthMethod key={selected.accessor} mount={selected} offered={offeredTabs(selected, can)} />
      {form === "enable" && <EnableDialog />}
    </div>
  );
}

/** The warnings about which offboarded people are blocked at a new method, and which are not. */
async function reportOffboarded(type: string, namespace: string, path: string): Promise<string[]> {
  if (!["oidc", "jwt", "ldap", "github"].includes(type)) return [];
  return task<{ warnings: string[] }>("sso/block-offboarded", namespace, { auth_path: path }).then(
    (report) => report.warnings,
    (error: Error) => [`offboarded people may be able to log in with it: ${error.message}`],
  );
}

function EnableDialog() {
  const scope = useScope();
  const pathOf = ({ path, type }: Settings) => trimSlashes(String(path || type));
  const isListed = (type: unknown) => !!ofKind(METHODS, String(type))?.suitsBrowsers;
  async function enable(values: Settings) {
    const [path, { type, description }] = [pathOf(values), values];
    const config = { listing_visibility: isListed(type) ? "unauth" : "hidden" };
    await writeSettings(creationRoute("auth", path), {
      body: { type, description, config },
      namespace: scope.namespace,
    });
    const warnings = await reportOffboarded(String(type), scope.namespace, path);
    await loadMounts();
    toast(`Enabled the auth method ${path}.`);
    for (const warning of warnings) toast(`Warning: ${warning}.`, "danger");
    const form = ofKind(METHODS, String(type))?.config?.required && "config";
    navigate(scope.href("/auth", { mount: `auth/${path}/`, form }), { replace: true });
  }
  return (
    <SettingsDialog
      title="Enable an auth method"
      description="Password, OpenID Connect, LDAP and GitHub methods are offered on the login page."
      submitLabel="Enable"
      path={ANY_METHOD}
      initial={{ type: "userpass" }}
      common={[
        {
          name: "type",
          label: "Method",
          description: undefined,
          options: Object.entries(METHODS).map(([value, { label }]) => ({ value, label })),
        },
        { name: "path", kind: "text", placeholder: "The method's usual path", description: "Below `auth/`." },
        { name: "description", description: "For OpenID Connect, a short one names the login button." },
      ]}
      isOther={() => false}
      cli={({ type, path, description }) =>
        scope.command("auth create", String(type), [
          option("--auth-mount", path as string),
          option("--description", description as string),
          isListed(type) && ["--listed", "true"],
        ])
      }
      save={enable}
    />
  );
}

/** The offboarded people with a login at this method, whom one that replaces it would not know. */
async function offboardedAt({ kind, namespace, path }: Mount): Promise<string> {
  // Their credentials are deleted with them.
  if (kind === "userpass" || kind === "approle") return "";
  const signal = AbortSignal.timeout(10_000);
  const list = await loadItems<Person>("people/disabled", namespace, {}, Infinity, signal).catch(() => undefined);
  const names = (list?.items ?? [])
    .filter((person) => person.logins.some((login) => login.mount === path))
    .map((person) => person.name);
  if (!list || list.unknown.length > 0) names.push("not everyone could be listed");
  return names.join(", ");
}

/** Sentences about the enabled people who have the login name of one of those at another method. */
function namesakesOf(mount: Mount): Promise<string> {
  const body = { auth_path: methodName(mount) };
  return task<{ warnings: string[] }>("sso/offboarded-namesakes", mount.namespace, body).then(
    (report) => report.warnings.map((warning) => ` ${warning}.`).join(""),
    () => " It is unknown whether they have logged in as someone new.",
  );
}

function AuthMethod({ mount, offered }: { mount: Mount; offered: MethodTab[] }) {
  const { namespace, command, href } = useScope();
  const { query } = useRoute();
  const { caller } = useSession();
  const form = useOpenForm();
  const [name, { config }] = [methodName(mount), methodOf(mount)];
  const [path, mountPath] = [configPath(mount), `sys/auth/${name}`];
  const can = useCapabilities([path, mountPath, tunePath(mount)]);
  // A tab that is not offered still has a URL, and the node decides.
  const tab = tabsOf(mount).find(({ id }) => id === query.get("tab")) ?? offered[0];
  const readsConfig = tab?.id === "config" || (!!config?.required && !!can?.(path, "read"));
  const stored = useResource(
    async (signal) => (readsConfig ? ((await readSettings(path, namespace, signal)) ?? null) : undefined),
    [readsConfig],
  );
  const lacksRequiredField = typeof config?.required === "string" && !!stored.data && !stored.data[config.required];
  const isUnconfigured = !!config?.required && (stored.data === null || lacksRequiredField);
  const canConfigure = !!config && !!can?.(path, "update");
  async function remove() {
    const isOwn = caller.identity?.auth_accessor === mount.accessor;
    const offboarded = await offboardedAt(mount);
    const warning =
      offboarded &&
      ` An auth method that replaces it may let offboarded people in again (${offboarded}), so disable their accounts at the provider.${await namesakesOf(mount)}`;
    const message = `Nobody can log in with it, and all its tokens are revoked immediately.${isOwn ? " You logged in with it, so you will be logged out." : ""}${warning}`;
    const isRemoved = await confirm({
      title: `Remove the auth method ${name}?`,
      message: <SafeText text={message} />,
      confirmLabel: "Remove",
      isDangerous: true,
      typeToConfirm: name,
      cli: command("auth delete", operand(name)),
      action: () => writeSettings(mountPath, { method: "DELETE", namespace }),
    });
    if (!isRemoved) return;
    toast(`Removed the auth method ${name}.`);
    await loadMounts().catch(() => undefined);
  }
  const menu = (
    <Menu
      label={`Actions for ${name}`}
      class="button secondary square"
      items={[
        canConfigure && { label: "Configure", icon: Settings2, onSelect: () => openForm("config") },
        !!can?.(tunePath(mount), "update") && {
          label: "Tune",
          icon: SlidersHorizontal,
          onSelect: () => openForm("tune"),
        },
        historyItem(objectHistoryHref({ namespace, kind: "mount", name: mount.path })),
        !isTokenMethod(mount) &&
          !!can?.(mountPath, "delete") && {
            label: "Remove",
            icon: Trash2,
            isDangerous: true,
            startsGroup: true,
            onSelect: remove,
          },
      ]}
    />
  );
  const configure = canConfigure && (
    <Button size="small" href={formHref("config")}>
      Configure
    </Button>
  );
  const tabs = offered.map(({ id, label }) => ({
    label,
    href: href("/auth", { mount: mount.path, tab: id }),
    isCurrent: id === tab?.id,
  }));
  const header = (
    <>
      {tabs.length > 1 && <Tabs label="Parts of the auth method" tabs={tabs} />}
      {isUnconfigured && (
        <div class="method-notice">
          <Banner tone="warning" action={configure}>
            Nobody can log in with this method until it is configured.
          </Banner>
        </div>
      )}
    </>
  );
  const frame = {
    title: <SafeText text={mount.path} />,
    description: <SafeText text={[mount.description, mount.accessor].filter(Boolean).join(" · ")} />,
    menu,
    header,
    query: { mount: mount.path },
  };
  function view() {
    if (tab?.id === "config") return <Configuration {...{ mount, frame, stored, canConfigure }} />;
    if (tab?.id === "check") return <DirectoryCheck mount={mount} frame={frame} />;
    if (tab?.id === "lockout") return <Lockout mount={mount} frame={frame} />;
    return <Roles key={tab?.id} mount={mount} list={tab?.list ?? methodOf(mount).lists[0]} frame={frame} />;
  }
  return (
    <div class="auth-method">
      {view()}
      {form === "config" && config && (
        <SettingsDialog
          title={<SafeText text={`Configure ${name}`} />}
          description={methodOf(mount).label}
          submitLabel="Save"
          path={path}
          read={(signal) => readSettings(path, namespace, signal)}
          common={config.common}
          storedSecret={config.storedSecret}
          cli={(body, operands) => command("api write", path, operands(body))}
          save={async (body) => {
            await writeSettings(path, { body, namespace });
            toast(`Saved the configuration of ${name}.`);
            stored.reload();
          }}
        />
      )}
      {form === "tune" && <TuneDialog mount={mount} />}
    </div>
  );
}

interface ConfigurationProps {
  mount: Mount;
  frame: Frame;
  /** `null` if nothing is stored. */
  stored: Resource<Settings | null | undefined>;
  canConfigure: boolean;
}

function Configuration({ mount, frame, stored, canConfigure }: ConfigurationProps) {
  const { command } = useScope();
  const common = methodOf(mount).config?.common ?? [];
  const first = common.flatMap((field) => (typeof field === "object" ? field.name : field || []));
  const edit = canConfigure && (
    <Button variant="primary" icon={Settings2} href={formHref("config")}>
      Edit
    </Button>
  );
  return (
    <Card
      flush
      title={frame.title}
      description={frame.description}
      actions={[edit, frame.menu]}
      footer={<Cli command={command("api read", configPath(mount))} />}
    >
      {frame.header}
      <Async resource={stored}>
        {(settings) =>
          settings ? (
            <div class="card-body">
              <StoredSettings settings={settings} first={first} />
            </div>
          ) : (
            <EmptyState icon={Settings2} title="Nothing is configured" />
          )
        }
      </Async>
    </Card>
  );
}

function TuneDialog({ mount }: { mount: Mount }) {
  const { namespace, command } = useScope();
  const path = tunePath(mount);
  const visibilities = toOptions({ hidden: "Not offered", unauth: "Offered" });
  return (
    <SettingsDialog
      title={<SafeText text={`Tune ${methodName(mount)}`} />}
      submitLabel="Save"
      path={path}
      read={async (signal) => ({ listing_visibility: "hidden", ...(await readSettings(path, namespace, signal)) })}
      common={[
        { name: "description", description: /\(conclave [\w ]+\)$/.test(mount.description) ? MARKER_HINT : undefined },
        !isTokenMethod(mount) && {
          name: "listing_visibility",
          label: "On the login page",
          description: "The console can log in with a password, OpenID Connect, LDAP or GitHub.",
          options: visibilities,
        },
        { name: "default_lease_ttl", label: "Default token TTL", description: "For roles that set none." },
        { name: "max_lease_ttl", label: "Maximum token TTL", description: "It also limits renewals." },
        !!authTraits(mount)?.has_external_groups && {
          name: "group_max_age",
          kind: "text",
          label: "Maximum age of groups",
          placeholder: "unlimited",
          description:
            "How long a group grants access after the provider last confirmed it: a duration, `login` or `unlimited`.",
        },
      ]}
      isOther={({ name }) => name === "token_type" && !isTokenMethod(mount)}
      cli={(body, operands) => command("api write", path, operands(body))}
      save={async (body) => {
        await writeSettings(path, { body, namespace });
        await loadMounts();
        toast(`Tuned ${methodName(mount)}.`);
      }}
    />
  );
}
