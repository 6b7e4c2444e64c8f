// The parts of an audit entry, as tables and the details show them.

import { Badge, None, SafeText, type Tone } from "../../components";
import {
  type AuditEntry,
  entryDetail,
  entryPath,
  type Identity,
  identityChain,
  identityLabel,
  ownLabel,
} from "./entry";

const ACTION_TONES: Record<string, Tone> = {
  get: "accent",
  redeem: "accent",
  put: "success",
  "create-version": "success",
  activate: "success",
  restore: "success",
  delete: "warning",
  "delete-version": "warning",
  revoke: "warning",
};

export function ActionBadge({ action }: { action: string }) {
  return <Badge tone={ACTION_TONES[action] ?? "neutral"}>{action}</Badge>;
}

/** Only failures stand out. */
export function Outcome({ entry }: { entry: AuditEntry }) {
  if (entry.error) return <Badge tone="danger">{entry.principal ? "forged" : "unreadable"}</Badge>;
  if (entry.outcome === "done") return <span class="muted">done</span>;
  return (
    <Badge tone={entry.outcome === "denied" ? "danger" : "warning"} dot>
      {entry.outcome}
    </Badge>
  );
}

/** A token's principal without its accessor, which is too long for a table. */
export const shortPrincipal = (principal: string): string => principal.replace(/^(token:.*)\/\w{20,}$/, "$1");

/** The identity if there is one, and otherwise the principal. */
export function Who({ principal, identity }: { principal: string | null; identity?: Identity | null | undefined }) {
  if (principal === null) return <span class="muted">No caller</span>;
  const own = ownLabel(identity);
  const rest = identityLabel(identity).slice(own?.length).trim();
  return (
    <>
      <Holder name={own ?? shortPrincipal(principal)} title={principal} />
      {rest && (
        <span class="muted">
          {" "}
          <SafeText text={rest} />
        </span>
      )}
    </>
  );
}

/** A name such as `user:ada`, with its kind dimmed. */
export function Holder({ name, title }: { name: string; title?: string }) {
  const end = name.search(/(?<=^[a-z]+:)/);
  return (
    <span title={title}>
      {end > 0 && <span class="muted">{name.slice(0, end)}</span>}
      <SafeText text={name.slice(Math.max(0, end))} />
    </span>
  );
}

/** The value of the `identity` filter that finds everything that this caller did. */
export function identityFilter({
  principal,
  identity,
}: Pick<AuditEntry, "principal" | "identity">): string | undefined {
  return identityChain(identity).map(ownLabel).find(Boolean) ?? principal ?? undefined;
}

/** The secret and its version, or otherwise the detail. */
export function Target({ entry }: { entry: AuditEntry }) {
  const [path, detail] = [entryPath(entry) ?? entry.secret, entryDetail(entry) || entry.asked?.path];
  if (!path && !detail) return <None />;
  return (
    <span class="audit-target">
      {path && (
        <code>
          <SafeText text={path} />
        </code>
      )}
      {path && entry.version !== null && <span class="muted small">v{entry.version}</span>}
      {entry.attempts > 1 && <Badge>{entry.attempts} requests</Badge>}
      {detail && (!path || entry.detail || entry.error) && (
        <span class="muted">
          <SafeText text={detail} />
        </span>
      )}
    </span>
  );
}

/** An address without its port. */
export const hostOf = (remote: string): string => remote.replace(/:\d+$/, "");
