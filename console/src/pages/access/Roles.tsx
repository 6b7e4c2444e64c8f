// The roles, users or mappings of one auth method.

import { ListFilter, Radar } from "lucide";
import type { Mount } from "../../api/mounts";
import { useSession } from "../../api/session";
import { Button, type Column } from "../../components";
import { formatDuration } from "../../lib/format";
import { href } from "../../lib/router";
import { Collection, type Frame } from "./Collection";
import { type MethodList, methodOf } from "./methods";
import { Badges, Code, PolicyBadges } from "./parts";
import { SecretIds } from "./SecretIds";
import type { Settings } from "./settings";

const COLUMNS: Record<MethodList["columns"][number], Column<Settings>> = {
  policies: {
    header: "Policies",
    width: "45%",
    cell: ({ token_policies, allowed_policies, policies }) => (
      <PolicyBadges names={(token_policies ?? allowed_policies ?? policies ?? []) as string[]} />
    ),
  },
  ttl: {
    header: "Token TTL",
    width: "110px",
    from: 640,
    cell: ({ token_ttl }) =>
      token_ttl ? formatDuration(Number(token_ttl) * 1000) : <span class="muted">Default</span>,
  },
  groups: { header: "Groups", width: "25%", from: 640, cell: ({ groups }) => <Badges values={groups as string[]} /> },
  stsRole: { header: "IAM role", width: "60%", cell: ({ sts_role }) => <Code text={String(sts_role)} /> },
};

function historyOf({ kind, path }: Mount, { noun }: MethodList) {
  // Token roles belong to their namespace.
  if (kind === "token") return { kind: "role" };
  const isMapping = kind === "ldap" || kind === "github";
  return { kind: isMapping ? "mapping" : noun === "account" ? "settings" : noun, mount: path };
}

export function Roles({ mount, list, frame }: { mount: Mount; list: MethodList; frame: Frame }) {
  const { caller } = useSession();
  const { icon, label } = methodOf(mount);
  return (
    <Collection
      frame={frame}
      parameter="role"
      kind={{
        ...list,
        path: mount.path + list.segment,
        icon,
        history: historyOf(mount, list),
        context: `${label} · ${mount.path}`,
        columns: list.columns.map((column) => COLUMNS[column]),
        initial: list.initial?.(mount),
        details: ({ name, path, settings }) => (
          <>
            {settings && mount.kind === "approle" && <SecretIds rolePath={path} />}
            {caller.can_audit && list.identity && <AuditLinks mount={mount} identity={`${list.identity}:${name}`} />}
          </>
        ),
      }}
    />
  );
}

function AuditLinks({ mount, identity }: { mount: Mount; identity: string }) {
  return (
    <div class="row wrap">
      <Button
        size="small"
        icon={ListFilter}
        href={href("/audit", { identity, auth_mount: mount.path, view: "all", since: "all" })}
      >
        Audit entries
      </Button>
      <Button size="small" icon={Radar} href={href("/reports/exposure", { identity })}>
        Exposure report
      </Button>
    </div>
  );
}
