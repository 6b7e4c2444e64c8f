// Audit entries as the native API returns them, and the texts that describe them.

import { printedName } from "../../lib/printedName";

/** Who is behind a credential. */
export interface Identity {
  method?: string;
  auth_mount?: string;
  auth_namespace?: string;
  user?: string;
  role?: string;
  device?: string;
  key?: string;
  tags?: string[];
  entity_id?: string;
  entity_name?: string;
  principal?: string;
  issued?: string;
  created_by?: Identity;
}

export interface AuditEntry {
  id: string;
  time_ms: number;
  action: string;
  outcome: string;
  secret: string | null;
  store?: string;
  path?: string;
  /** The paths that the requests of an aggregated entry were about, if they differed. */
  paths?: string[];
  version: number | null;
  principal: string | null;
  identity?: Identity;
  device: string | null;
  remote: string | null;
  api: string | null;
  asked?: { namespace?: string; operation: string; path: string; policies?: string[] };
  request_id: string | null;
  node: string | null;
  detail: string | null;
  /** What changed in the configuration, such as `member ada added`. */
  summary?: string;
  effect?: string;
  decided_by?: string;
  decision_id?: string;
  attempts: number;
  error: string | null;
  is_internal?: boolean;
}

/** A reason why a result may lack facts that are true. */
export interface Gap {
  kind: string;
  since_ms?: number;
  until_ms?: number;
  text: string;
}

/** The period that a result covers, and what is missing from it. */
export interface Coverage {
  since_ms: number;
  until_ms: number;
  pruned: { since_ms: number | null; until_ms: number }[];
  is_archive_used: boolean;
  identities_since_ms?: number;
  notices: string[];
  gaps?: Gap[];
}

/** Whether a result may lack facts, so that an empty one does not mean that nothing happened. */
export function hasGaps(coverage: Coverage | undefined): boolean {
  return !!coverage && (coverage.pruned.length > 0 || !!coverage.identities_since_ms || !!coverage.gaps?.length);
}

/** The gaps that `pruned` and `identities_since_ms` do not state. The node repeats exactly those in `notices`. */
export function otherGaps({ gaps = [], notices }: Coverage): Gap[] {
  return gaps.filter(({ text }) => notices.includes(text));
}

/** In the order of their numbers. A preimage has that of `leafAction`. */
export const ACTIONS = (
  "get info list put create-version activate delete-version delete restore move configure reseal " +
  "audit-read operate login prune grant redeem renew refill revoke use"
).split(" ");

/** The action in an entry's Merkle leaf. That of a key's use is `get`, which older verifiers know. */
export const leafAction = (action: string): string => (action === "use" ? "get" : action);

/** Whether the entry is about a transit mount or one of its keys, or a key that signs identity tokens. */
export const isAboutKeys = ({ store }: AuditEntry): boolean => /(^|\/)(transit|identity)_[^/]*$/.test(store ?? "");

/** Whether the entry is about a PKI or SSH mount, its certificates or one of its CA keys. */
export const isAboutCertificates = ({ store }: AuditEntry): boolean => /(^|\/)(pki|ssh)_[^/]*$/.test(store ?? "");

/** In the order of their numbers in a preimage. */
export const OUTCOMES = ["done", "not-found", "denied", "refused", "abandoned"];

const OUTCOME_LABELS: Record<string, string> = {
  "not-found": "not found",
  refused: "rejected",
  abandoned: "not applied",
};

export const outcomeLabel = (outcome: string): string => OUTCOME_LABELS[outcome] ?? outcome;

/** The identity, then its creators, nearest first. */
export function identityChain(identity: Identity | null | undefined): Identity[] {
  return identity ? [identity, ...identityChain(identity.created_by)] : [];
}

/** The most specific name of an identity without its creators, such as `user:ada`. */
export function ownLabel(identity: Identity | null | undefined): string | undefined {
  const kind = (["user", "role", "device", "key"] as const).find((kind) => identity?.[kind] !== undefined);
  return kind && `${kind}:${identity?.[kind]}`;
}

/** The identity as the CLI prints it, such as `role:ci via user:ada`. Empty if there is none. */
export function identityLabel(identity: Identity | null | undefined): string {
  const creators = identityChain(identity).slice(1).reverse();
  const creator = creators.map(ownLabel).find(Boolean) ?? creators[0]?.principal;
  const own = ownLabel(identity);
  if (creator) return own ? `${own} via ${creator}` : `via ${creator}`;
  return own ?? (identity?.entity_name ? `entity:${identity.entity_name}` : "");
}

/** The full path of the entry's secret or mount. Only the default mount's is known without `path`. */
export function entryPath(entry: AuditEntry): string | undefined {
  return entry.path ?? (entry.secret !== null && !entry.store ? `secret/${entry.secret}` : undefined);
}

/** The printed name of the entry's secret or key, or the path of its mount. */
export function entryName(entry: AuditEntry): string | undefined {
  const [path, { secret, store }] = [entryPath(entry), entry];
  // A key is printed by its full path.
  if (store && !/(^|\/)(?:kv|generic)_[^/]*$/.test(store)) return path;
  return secret && path?.endsWith(`/${secret}`) ? printedName(path.slice(0, -secret.length), !store, secret) : path;
}

/** Removes the ID that tells apart the keys that have had one name. */
export const withoutKeyId = (path: string): string => path.replace(/\/[0-9a-f]{16}$/, "");

const RECEIPT_PREFIX = "audit export ";

/** The entry's detail, with a warning if it is forged and the decision of a policy decision point. */
export function entryDetail(entry: AuditEntry): string {
  if (entry.error) return `${entry.principal ? "FORGED," : "cannot be opened:"} ${entry.error}`;
  if (entry.action === "audit-read" && entry.detail?.startsWith(`${RECEIPT_PREFIX}{`)) {
    try {
      const receipt = JSON.parse(entry.detail.slice(RECEIPT_PREFIX.length));
      return `audit export of ${receipt.selection.description}`;
    } catch {
      // It is not a receipt, so it is shown as it is.
    }
  }
  const addition = entry.paths?.join(", ") ?? entry.summary;
  const detail = addition ? `${entry.detail}: ${addition}` : entry.detail;
  return [detail, decision(entry)].filter(Boolean).join("; ");
}

/** What a policy decision point or a scope decided. */
export function decision({ decided_by, effect, decision_id }: AuditEntry): string | undefined {
  if (!decided_by || !effect || decided_by === "grants") return undefined;
  return decided_by === "scope" ? "the token lacks the scope" : `${effect} by ${decided_by} (${decision_id ?? ""})`;
}

/** Whether the entry is bookkeeping. One without a caller never is: it can reveal a stolen node certificate. */
export function isRoutine(entry: AuditEntry): boolean {
  const isBookkeeping = entry.is_internal === true || isPermissionCounter(entry);
  return isBookkeeping && entry.principal !== null && entry.error === null;
}

/** This entry accompanies every change of a policy or mount. The node does not mark it as internal. */
const isPermissionCounter = ({ action, outcome, secret, store, detail }: AuditEntry) =>
  action === "configure" &&
  outcome === "done" &&
  secret === null &&
  !store &&
  detail === "a change of rights was counted";

/** Orders two entry IDs, `index-position-step`, chronologically. */
export function compareIds(first: string, second: string): number {
  const others = second.split("-");
  const differences = first.split("-").map((part, index) => Number(part) - Number(others[index]));
  return differences.find((difference) => difference !== 0) ?? 0;
}

/** Merges two lists that are newest first. Of an entry that is in both, the second list's is kept. */
export function mergeNewestFirst(first: AuditEntry[], second: AuditEntry[]): AuditEntry[] {
  const byId = new Map([...first, ...second].map((entry) => [entry.id, entry]));
  return [...byId.values()].sort((a, b) => compareIds(b.id, a.id));
}

/** Combines the coverage of two pages of one search. The log can be pruned between them. */
export function mergeCoverage(earlier: Coverage | undefined, later: Coverage): Coverage {
  if (!earlier) return later;
  const periods = [...earlier.pruned, ...later.pruned].sort((a, b) => a.until_ms - b.until_ms);
  const allGaps = [...(earlier.gaps ?? []), ...(later.gaps ?? [])];
  const gaps = [...new Map(allGaps.map((gap) => [gap.text, gap])).values()];
  const identitiesSinceMs = Math.max(earlier.identities_since_ms ?? 0, later.identities_since_ms ?? 0);
  return {
    since_ms: Math.min(earlier.since_ms, later.since_ms),
    until_ms: Math.max(earlier.until_ms, later.until_ms),
    pruned: [...new Map(periods.map((period) => [period.since_ms, period])).values()],
    is_archive_used: earlier.is_archive_used || later.is_archive_used,
    ...(identitiesSinceMs > 0 && { identities_since_ms: identitiesSinceMs }),
    notices: [...new Set([...earlier.notices, ...later.notices])],
    ...(gaps.length > 0 && { gaps }),
  };
}
