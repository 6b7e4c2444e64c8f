// The auth methods of a namespace, and their roles or users.

import { Bot, Boxes, FileBadge, Globe, KeySquare, ListFilter, Radar, UserRound } from "lucide";
import type { ComponentChildren } from "preact";
import { encodePath, vault } from "../../api/client";
import { type Mount, useMounts } from "../../api/mounts";
import { useSession } from "../../api/session";
import {
  Async,
  Badge,
  Button,
  Card,
  Cli,
  Denied,
  Drawer,
  EmptyState,
  Icon,
  type IconNode,
  Loading,
  None,
  Properties,
  type Property,
  SafeText,
  Table,
} from "../../components";
import { formatDuration } from "../../lib/format";
import { useResource } from "../../lib/hooks";
import { href, hrefWithQuery, setQuery, useRoute } from "../../lib/router";
import { Badges, PolicyBadges, SideLink, useRowFilter } from "./parts";
import { listKeys, useCapabilities, useScope } from "./scope";

interface Method {
  label: string;
  icon: IconNode;
  /** The path segment of its roles. */
  segment: string;
  noun: "role" | "user";
}

const role = (label: string, icon: IconNode, segment = "role"): Method => ({ label, icon, segment, noun: "role" });

const METHODS = new Map<string, Method>([
  ["approle", role("AppRole", Bot)],
  ["cert", role("Client certificates", FileBadge, "certs")],
  ["jwt", role("JWT", Globe)],
  ["oidc", role("OpenID Connect", Globe)],
  ["kubernetes", role("Kubernetes", Boxes)],
  ["token", role("Token roles", KeySquare, "roles")],
  ["ns_token", role("Token roles", KeySquare, "roles")],
  ["userpass", { label: "Username and password", icon: UserRound, segment: "users", noun: "user" }],
]);

const methodOf = ({ kind }: Mount): Method => METHODS.get(kind) ?? role(kind, KeySquare);

export const rolesPath = (mount: Mount): string => mount.path + methodOf(mount).segment;

export const authMountsIn = (mounts: Mount[], namespace: string): Mount[] =>
  mounts.filter((mount) => mount.namespace === namespace && mount.path.startsWith("auth/"));

/** Reading a role is audited, so a list shows their policies only if it has at most this many. */
const SUMMARIES_MAX = 20;

type Role = Record<string, unknown> & { token_policies?: string[]; allowed_policies?: string[]; token_ttl?: number };

async function readRole(path: string, namespace: string, signal: AbortSignal): Promise<Role> {
  return (await vault<{ data: Role }>(encodePath(path), { namespace, signal })).data;
}

export function AuthMethods() {
  const scope = useScope();
  const { query } = useRoute();
  const all = authMountsIn(useMounts(), scope.namespace);
  const can = useCapabilities(all.map((mount) => `${rolesPath(mount)}/`));
  if (!can)
    return (
      <Card flush>
        <Loading />
      </Card>
    );
  const mounts = all.filter((mount) => can(`${rolesPath(mount)}/`, "list"));
  const selected = mounts.find(({ path }) => path === query.get("mount")) ?? mounts[0];
  if (!selected)
    return (
      <Card flush>
        <Denied>Your policies do not allow listing the roles of any auth method.</Denied>
      </Card>
    );
  return (
    <div class="split">
      <Card flush>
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
      <Roles key={selected.path} mount={selected} />
    </div>
  );
}

function Roles({ mount }: { mount: Mount }) {
  const { namespace, vaultCommand } = useScope();
  const opened = useRoute().query.get("role");
  const { icon, noun } = methodOf(mount);
  const path = rolesPath(mount);
  const names = useResource(async (signal) => listKeys(encodePath(path), namespace, signal), []);
  const summaries = useResource(
    async (signal) => {
      const listed = (names.data?.length ?? 0) <= SUMMARIES_MAX ? (names.data ?? []) : [];
      const read = async (name: string) =>
        [name, await readRole(`${path}/${name}`, namespace, signal).catch(() => undefined)] as const;
      return new Map(await Promise.all(listed.map(read)));
    },
    [names.data],
  );
  const hasSummaries = !!names.data && names.data.length <= SUMMARIES_MAX;
  const summary = (show: (role: Role) => ComponentChildren) => (name: string) => {
    const role = summaries.data?.get(name);
    return role ? show(role) : summaries.data && <None />;
  };
  const filter = useRowFilter(`Filter ${noun}s`);
  return (
    <Card
      flush
      title={<SafeText text={mount.path} />}
      description={<SafeText text={[mount.description, mount.accessor].filter(Boolean).join(" · ")} />}
      actions={filter.input}
      footer={<Cli command={vaultCommand("list", path)} />}
    >
      <Async resource={names} rows={4}>
        {(names) => (
          <Table
            label={noun === "user" ? "Users" : "Roles"}
            columns={[
              {
                header: noun === "user" ? "User" : "Role",
                cell: (name) => (
                  <span class="medium">
                    <SafeText text={name} />
                  </span>
                ),
              },
              hasSummaries && {
                header: "Policies",
                width: "45%",
                cell: summary((role) => <PolicyBadges names={role.token_policies ?? role.allowed_policies ?? []} />),
              },
              hasSummaries && {
                header: "Token TTL",
                width: "110px",
                from: 640,
                cell: summary(({ token_ttl }) =>
                  token_ttl ? formatDuration(token_ttl * 1000) : <span class="muted">Default</span>,
                ),
              },
            ]}
            rows={names.filter((name) => filter.matches(name))}
            rowKey={(name) => name}
            rowHref={(name) => hrefWithQuery({ mount: mount.path, role: name })}
            windowed
            empty={
              filter.noMatches || (
                <EmptyState
                  icon={icon}
                  title={`No ${noun}s yet`}
                  action={<Cli command={`${vaultCommand("path-help", `${path}/NAME`)}`} />}
                >
                  Create one with <code>vault write</code>. This command lists the fields:
                </EmptyState>
              )
            }
          />
        )}
      </Async>
      {opened && <RoleDrawer mount={mount} name={opened} />}
    </Card>
  );
}

function RoleDrawer({ mount, name }: { mount: Mount; name: string }) {
  const { namespace, vaultCommand } = useScope();
  const { caller } = useSession();
  const path = `${rolesPath(mount)}/${name}`;
  const role = useResource((signal) => readRole(path, namespace, signal), [path]);
  const { noun, label } = methodOf(mount);
  const identity = `${noun}:${name}`;
  return (
    <Drawer
      title={<SafeText text={name} />}
      description={
        <>
          {label} · <SafeText text={mount.path} />
        </>
      }
      onClose={() => setQuery({ role: undefined })}
      cli={vaultCommand("read", path)}
    >
      <Async resource={role}>
        {(fields) => (
          <section class="detail-section role-fields">
            <Properties
              items={Object.entries(fields)
                .sort(([a], [b]) => Number(isPolicyList(b)) - Number(isPolicyList(a)))
                .map(toProperty)}
            />
            <p class="muted small">Settings that are empty, zero or false are not shown.</p>
          </section>
        )}
      </Async>
      {caller.can_audit && (
        <div class="row wrap">
          <Button
            size="small"
            icon={ListFilter}
            href={href("/audit", { identity, auth_mount: mount.path, since: "all" })}
          >
            Audit entries
          </Button>
          <Button size="small" icon={Radar} href={href("/reports/exposure", { identity })}>
            Exposure report
          </Button>
        </div>
      )}
    </Drawer>
  );
}

const isPolicyList = (field: string) => ["token_policies", "policies", "allowed_policies"].includes(field);

function toProperty([field, value]: [string, unknown]): Property | false {
  if (!value || (typeof value === "object" && Object.keys(value).length === 0)) return false;
  const label = <code>{field}</code>;
  if (Array.isArray(value))
    return [label, isPolicyList(field) ? <PolicyBadges names={value} /> : <Badges values={value.map(String)} />];
  if (value === true) return [label, <Badge tone="success">true</Badge>];
  if (typeof value === "number" && value > 0 && /(ttl|period|leeway|max_age)$/.test(field))
    return [label, formatDuration(value * 1000, 4)];
  const text = typeof value === "object" ? JSON.stringify(value, null, 2) : String(value).trimEnd();
  return [
    label,
    <span class={text.includes("\n") ? "mono" : undefined}>
      <SafeText text={text} multiline />
    </span>,
  ];
}
