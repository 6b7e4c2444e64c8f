// Groups the rows of the access report by the person or application behind them.

export interface AccessRow {
  path: string;
  kind: string;
  who: string;
  description: string;
  permissions: string[];
  rule: string;
  condition: string;
  /** Set for a user, role, entity or token whose person or application is known. */
  owner?: { kind: string; id: string; name: string; namespace: string };
}

/** A person, an application, or another holder, with all its rows. */
export interface AccessHolder {
  key: string;
  section: Section;
  name: string;
  /** The first of its rows. */
  row: AccessRow;
  rows: AccessRow[];
}

export const SECTIONS = ["People", "Applications", "Groups", "Other callers", "Policies"] as const;

type Section = (typeof SECTIONS)[number];

function sectionOf({ kind, owner }: AccessRow): Section {
  if (owner) return owner.kind === "person" ? "People" : "Applications";
  if (kind === "group") return "Groups";
  return kind === "policy" ? "Policies" : "Other callers";
}

/** `shortName` drops a token's accessor, so that tokens with the same name and origin share a holder. */
export function toHolders(rows: readonly AccessRow[], shortName: (who: string) => string): AccessHolder[] {
  const holders = new Map<string, AccessHolder>();
  for (const row of rows) {
    const { owner, kind, who, description } = row;
    const name = owner?.name ?? shortName(who);
    const key = JSON.stringify(owner ? [owner.namespace, owner.id] : [kind, name, description]);
    const holder = holders.get(key) ?? { key, section: sectionOf(row), name, row, rows: [] };
    holder.rows.push(row);
    holders.set(key, holder);
  }
  return [...holders.values()].sort((left, right) => left.name.localeCompare(right.name));
}

/** Whether the holder has a permission. It is uncertain if Conclave does not decide it. */
export function permissionOf(rows: readonly AccessRow[], permission: string) {
  const granting = rows.filter(({ permissions }) => permissions.includes(permission));
  // Anyone who may export a key may be able to use a copy.
  if (permission === "use" && granting.length === 0 && rows.some(({ permissions }) => permissions.includes("read"))) {
    return { isAllowed: true, isUncertain: true };
  }
  return { isAllowed: granting.length > 0, isUncertain: granting.every(({ kind }) => kind === "unknown") };
}

export const tokenCount = (rows: readonly AccessRow[]): number =>
  new Set(rows.filter(({ kind }) => kind === "token").map(({ who }) => who)).size;
