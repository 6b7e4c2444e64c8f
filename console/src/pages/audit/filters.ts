// The audit filters as the URL holds them, and their forms for the API and the CLI.

import { parseDuration } from "../../lib/format";
import { type Argument, option } from "../../lib/shell";

/** The filters of a search, stream, export or report. */
export interface Selection {
  namespace?: string;
  mount?: string;
  all_mounts?: boolean;
  secret?: string;
  identity?: string;
  auth_mount?: string;
  principal?: string;
  actions?: string[];
  outcome?: string;
  api?: string;
  since_ms?: number;
  until_ms?: number;
}

/** The URL's parameters. They have the names and formats of the CLI's options. */
export const FILTER_NAMES = [
  "secret",
  "mount",
  "namespace",
  "identity",
  "principal",
  "auth_mount",
  "action",
  "outcome",
  "api",
  "since",
  "until",
] as const;

export type FilterName = (typeof FILTER_NAMES)[number];
export type Filters = Partial<Record<FilterName, string>>;

/** The URL's value of `since` for a period without a start. */
export const ALL_TIME = "all";

export const CHANGE_ACTIONS = "put,create-version,activate,delete-version,delete,restore,move,configure";

/** A tab of the Audit page. The node selects its entries by their actions. */
export interface AuditView {
  /** The URL's value of `view`. */
  id: string | undefined;
  label: string;
  /** What it covers, within a sentence. */
  covers: string;
  actions: string | undefined;
}

export const FULL_VIEW: AuditView = {
  id: "all",
  label: "Everything",
  covers: "all kinds of entries",
  actions: undefined,
};

/** The first one leaves out listings and metadata reads, of which browsing the console causes many. */
export const VIEWS: readonly AuditView[] = [
  { id: undefined, label: "Reads and changes", covers: "reads and changes", actions: `get,${CHANGE_ACTIONS}` },
  {
    id: "logins",
    label: "Logins",
    covers: "logins and credentials",
    actions: "login,grant,redeem,renew,refill,revoke",
  },
  { id: "keys", label: "Key uses", covers: "uses of keys", actions: "use" },
  FULL_VIEW,
];

/** The view that the URL names, unless its `action` lies outside that view. */
export function readView(query: URLSearchParams): AuditView {
  const view = VIEWS.find(({ id }) => id === (query.get("view") ?? undefined)) ?? FULL_VIEW;
  const isInView = (action: string) => !action || (view.actions?.split(",").includes(action) ?? true);
  return (query.get("action") ?? "").split(",").every(isInView) ? view : FULL_VIEW;
}

/** The kinds of entries that the filters select, within a sentence. */
export function describeKinds({ action }: Filters): string {
  return (
    VIEWS.find(({ actions }) => actions === action)?.covers ??
    `entries with the action ${action?.replaceAll(",", " or ")}`
  );
}

/** Reads the filters. Without `action`, they have the view's. Without `since` and `until`, the period is the last 24 hours. */
export function readFilters(query: URLSearchParams): Filters {
  const read = (name: FilterName) => query.get(name) || (name === "action" && readView(query).actions);
  const given = FILTER_NAMES.flatMap((name) => (read(name) ? [[name, read(name)]] : []));
  const { since, ...others }: Filters = Object.fromEntries(given);
  if (since === ALL_TIME || (!since && others.until)) return others;
  return { ...others, since: since ?? "24h" };
}

/** Parses an age such as `12h`, or an ISO 8601 time. Throws if it is neither. */
export function parseTimeMs(text: string, nowMs: number): number {
  const ageMs = parseDuration(text);
  if (ageMs !== undefined) return Math.max(0, nowMs - ageMs);
  const timeMs = /^\d{4}-\d\d-\d\d/.test(text) ? Date.parse(text) : Number.NaN;
  if (Number.isNaN(timeMs))
    throw new Error(`"${text}" is neither an age such as 12h nor a time such as 2026-01-31T12:00Z.`);
  return Math.max(0, timeMs);
}

/** A name without a mount means the default mount in the API and the CLI. The console searches all mounts instead. */
function needsAllMounts(filters: Filters): boolean {
  return Boolean(filters.secret && !filters.mount && !filters.namespace);
}

export function toSelection(filters: Filters, nowMs: number): Selection {
  const { action, since, until, ...same } = filters;
  return {
    ...same,
    ...(needsAllMounts(filters) && { all_mounts: true }),
    ...(action && { actions: action.split(",") }),
    ...(since && { since_ms: parseTimeMs(since, nowMs) }),
    ...(until && { until_ms: parseTimeMs(until, nowMs) }),
  };
}

/** The query of a stream that starts now. */
export function toStreamQuery({ actions, since_ms: _since, until_ms: _until, ...same }: Selection): URLSearchParams {
  const parameters = Object.entries({ ...same, ...(actions && { action: actions.join(",") }) });
  return new URLSearchParams(parameters.map(([name, value]) => [name, String(value)]));
}

export function toCliOptions(filters: Filters): Argument {
  const options = FILTER_NAMES.map((name) => option(`--${name.replace("_", "-")}`, filters[name]));
  return [options, needsAllMounts(filters) && "--all-mounts"];
}

/** Whether text starts like a token or key. Users paste these by mistake, and they must not get into a URL. */
export const looksLikeCredential = (text: string): boolean => /^\s*(hv[sbr]\.|[sbw]\.\w{20}|tskey-)/.test(text);

export const CREDENTIAL_ERROR = "This looks like a credential. Enter its accessor or ID instead.";
