// The parts of an audit entry, as tables and the details show them.

import { Ban, CircleDot, Eye, FileLock, Info, KeyRound, LogIn, Plus, Server, Settings2, Trash2, Undo2 } from "lucide";
import { Badge, Icon, type IconNode, SafeText, type Tone } from "../../components";
import { plural } from "../../lib/format";
import { type AuditEntry, type Identity, identityChain, identityLabel, outcomeLabel, ownLabel } from "./entry";
import { describeEntry } from "./sentence";

const ACTION_STYLES: Record<string, [icon: IconNode, tone: Tone]> = {
  get: [Eye, "accent"],
  use: [FileLock, "accent"],
  redeem: [KeyRound, "accent"],
  put: [Plus, "success"],
  "create-version": [Plus, "success"],
  activate: [CircleDot, "success"],
  restore: [Undo2, "success"],
  delete: [Trash2, "warning"],
  "delete-version": [Trash2, "warning"],
  revoke: [KeyRound, "warning"],
  move: [Settings2, "neutral"],
  configure: [Settings2, "neutral"],
  login: [LogIn, "neutral"],
  grant: [KeyRound, "neutral"],
  renew: [KeyRound, "neutral"],
  refill: [KeyRound, "neutral"],
  operate: [Server, "neutral"],
};

export function ActionBadge({ action }: { action: string }) {
  return <Badge tone={ACTION_STYLES[action]?.[1] ?? "neutral"}>{action}</Badge>;
}

export function EntryIcon({ entry }: { entry: AuditEntry }) {
  const hasFailed = entry.outcome !== "done" || entry.error;
  const [icon, tone] = hasFailed ? [Ban, "danger"] : (ACTION_STYLES[entry.action] ?? [Info, "neutral"]);
  return (
    <span class="timeline-icon" data-tone={tone}>
      <Icon icon={icon} size={14} />
    </span>
  );
}

/** Who did what. With `isSecretKnown`, it leaves out the secret's path and the note. */
export function EntrySentence({ entry, isSecretKnown }: { entry: AuditEntry; isSecretKnown?: boolean }) {
  const { before, name, after, note } = describeEntry(entry, isSecretKnown);
  return (
    <>
      <span class="entry-caller medium">
        {entry.action === "prune" && entry.principal === null ? "The cluster" : <Who {...entry} />}
      </span>{" "}
      <span class="entry-deed">
        {before}
        {name !== undefined && (
          <code>
            <SafeText text={name} />
          </code>
        )}
        {after}
        {note && !isSecretKnown && (
          <span class="entry-note muted small">
            {" "}
            <SafeText text={note} />
          </span>
        )}
      </span>{" "}
      <span class="entry-badges">
        {(entry.outcome !== "done" || entry.error) && <Outcome entry={entry} />}{" "}
        {entry.attempts > 1 && <Badge>{plural(entry.attempts, entry.action === "use" ? "call" : "request")}</Badge>}
      </span>
    </>
  );
}

/** Only failures stand out. */
export function Outcome({ entry }: { entry: AuditEntry }) {
  if (entry.error) return <Badge tone="danger">{entry.principal ? "forged" : "unreadable"}</Badge>;
  if (entry.outcome === "done") return <span class="muted">done</span>;
  return (
    <Badge tone={entry.outcome === "denied" ? "danger" : "warning"} dot>
      {outcomeLabel(entry.outcome)}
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

/** An address without its port. */
export const hostOf = (remote: string): string => remote.replace(/:\d+$/, "");
