// The controls for the audit filters. Each search is audited, so text applies on Enter or on leaving the field.

import { SlidersHorizontal, X } from "lucide";
import { useLayoutEffect, useState } from "preact/hooks";
import { Button, Checkbox, type Choice, Field, Input, SearchInput, Select, toast } from "../../components";
import { formatTime } from "../../lib/format";
import { type QueryValues, setQuery } from "../../lib/router";
import { ACTIONS, OUTCOMES, outcomeLabel } from "./entry";
import {
  ALL_TIME,
  CHANGE_ACTIONS,
  CREDENTIAL_ERROR,
  FILTER_NAMES,
  type FilterName,
  type Filters,
  looksLikeCredential,
} from "./filters";

export const PERIODS: Choice<string>[] = [
  { value: "15m", label: "Last 15 minutes" },
  { value: "1h", label: "Last hour" },
  { value: "24h", label: "Last 24 hours" },
  { value: "7d", label: "Last 7 days" },
  { value: "30d", label: "Last 30 days" },
  { value: "90d", label: "Last 90 days" },
  { value: ALL_TIME, label: "All time" },
];

const ACTION_LABELS: Record<string, string> = {
  get: "Read a value or export a key",
  info: "Read metadata or settings",
  list: "List or search",
  put: "Write",
  "create-version": "Create a numbered version",
  activate: "Activate a version",
  "delete-version": "Delete a version",
  delete: "Delete or destroy",
  restore: "Undelete",
  move: "Rename",
  configure: "Change metadata or settings",
  reseal: "Re-encrypt",
  "audit-read": "Read the audit log",
  operate: "Operate the cluster",
  login: "Log in",
  prune: "Prune the audit log",
  grant: "Create a credential",
  redeem: "Use a credential",
  renew: "Renew a credential",
  refill: "Update a credential",
  revoke: "Revoke a credential",
  use: "Use a key",
};

const plain = (values: string[]) => values.map((value) => ({ value, label: value }));
const ACTION_CHOICES = [
  { value: "", label: "Any action" },
  { value: CHANGE_ACTIONS, label: "Any change" },
  ...ACTIONS.map((value) => ({ value, label: ACTION_LABELS[value] ?? value })),
];
const OUTCOME_CHOICES = [
  { value: "", label: "Any outcome" },
  ...OUTCOMES.map((value) => ({ value, label: outcomeLabel(value).replace(/^./, (first) => first.toUpperCase()) })),
];
const API_CHOICES = [
  { value: "", label: "Any API" },
  ...plain(["conclave", "vault", "setec", "crud", "scaleway", "tailscale"]),
];
const FURTHER: FilterName[] = ["mount", "namespace", "principal", "auth_mount", "api"];
const CUSTOM = "custom";

/** Adds a value from the URL that is not among the choices. */
export function withValue(choices: Choice<string>[], value: string, label = value): Choice<string>[] {
  return choices.some((choice) => choice.value === value) ? choices : [...choices, { value, label }];
}

export const applyFilters = (values: QueryValues) => setQuery({ ...values, entry: undefined }, { replace: false });

export const clearFilters = () => applyFilters(Object.fromEntries(FILTER_NAMES.map((name) => [name, undefined])));

/** `filters` are those that the user chose, without the view's actions. */
export function FilterBar({ filters, showsInternal }: { filters: Filters; showsInternal: boolean }) {
  const furtherCount = FURTHER.filter((name) => filters[name]).length;
  const since = filters.since ?? ALL_TIME;
  const period = !filters.until && PERIODS.some(({ value }) => value === since) ? since : CUSTOM;
  const [isExpanded, setExpanded] = useState(false);
  useLayoutEffect(() => {
    if (furtherCount > 0 || period === CUSTOM) setExpanded(true);
  }, [furtherCount, period]);
  const select = (name: FilterName, choices: Choice<string>[], label?: string) => (
    <Select
      label={label}
      value={filters[name] ?? ""}
      options={withValue(choices, filters[name] ?? "")}
      onValue={(value) => applyFilters({ [name]: value })}
    />
  );
  const isFiltered = FILTER_NAMES.some((name) => filters[name] && name !== "since") || since !== "24h";
  return (
    <search class="stack tight" aria-label="Audit filters">
      <div class="filter-bar">
        <TextFilter name="secret" filters={filters} label="Secret" placeholder="Secret: prod/*" />
        <TextFilter name="identity" filters={filters} label="Identity" placeholder="Identity: user:ada" />
        {select("action", ACTION_CHOICES, "Action")}
        {select("outcome", OUTCOME_CHOICES, "Outcome")}
        <Select
          label="Period"
          value={period}
          options={[...PERIODS, { value: CUSTOM, label: "Custom period" }]}
          onValue={(value) =>
            value === CUSTOM
              ? applyFilters({ since: new Date(Math.floor(Date.now() / 60_000 - 60) * 60_000).toISOString() })
              : applyFilters({ since: value, until: undefined })
          }
        />
        <div class="row">
          <Button icon={SlidersHorizontal} pressed={isExpanded} onClick={() => setExpanded(!isExpanded)}>
            More{furtherCount > 0 && ` (${furtherCount})`}
          </Button>
          {isFiltered && <Button variant="ghost" icon={X} label="Clear the filters" onClick={clearFilters} />}
        </div>
      </div>
      {isExpanded && (
        <div class="card filter-panel">
          <Field label="Mount">
            <TextFilter name="mount" filters={filters} placeholder="Such as team/kv" />
          </Field>
          <Field label="Namespace">
            <TextFilter name="namespace" filters={filters} placeholder="Such as eu" />
          </Field>
          <Field label="Principal">
            <TextFilter name="principal" filters={filters} placeholder="Such as cn:operator" />
          </Field>
          <Field label="Auth mount">
            <TextFilter name="auth_mount" filters={filters} placeholder="Such as userpass" />
          </Field>
          <Field label="Since">
            <TextFilter name="since" filters={filters} placeholder="2026-01-31 12:00, or 12h" />
          </Field>
          <Field label="Until">
            <TextFilter name="until" filters={filters} placeholder="Now" />
          </Field>
          <Field label="API">{select("api", API_CHOICES)}</Field>
          <Checkbox checked={showsInternal} onValue={(internal) => setQuery({ internal })}>
            Internal entries
          </Checkbox>
        </div>
      )}
    </search>
  );
}

interface TextFilterProps {
  name: FilterName;
  filters: Filters;
  /** Makes it a search box. Without it, a `Field` labels it. */
  label?: string;
  placeholder: string;
}

function TextFilter({ name, filters, label, placeholder }: TextFilterProps) {
  // A time is shown in the user's time zone, and stored in UTC so that a shared URL means the same everywhere.
  const timeOf = (text: string) =>
    (["since", "until"].includes(name) && /^\d{4}-/.test(text) && Date.parse(text)) || undefined;
  const stored = filters[name] ?? "";
  const storedMs = timeOf(stored);
  const applied = storedMs ? formatTime(storedMs) : stored;
  const [draft, setDraft] = useState(applied);
  useLayoutEffect(() => setDraft(applied), [applied]);
  function apply() {
    if (draft === applied) return;
    if (looksLikeCredential(draft)) return toast(CREDENTIAL_ERROR, "danger");
    const text = draft.trim();
    const timeMs = timeOf(text.length === 10 ? `${text}T00:00` : text.replace(" ", "T"));
    const value = timeMs ? new Date(timeMs).toISOString() : text || (name === "since" && ALL_TIME);
    applyFilters({ [name]: value, ...(name === "until" && { live: undefined, since: filters.since ?? ALL_TIME }) });
  }
  const props = {
    value: draft,
    placeholder,
    onValue: setDraft,
    onBlur: apply,
    onKeyDown: (event: KeyboardEvent) => event.key === "Enter" && apply(),
  };
  return label ? <SearchInput label={label} {...props} /> : <Input {...props} />;
}
