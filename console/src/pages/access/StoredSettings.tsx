// Shows the response to a read of settings, by the names that the API has for them.

import { Badge, Properties, type Property, SafeText } from "../../components";
import { formatDuration } from "../../lib/format";
import { Badges, PolicyBadges } from "./parts";
import { isEmpty, isPolicyList, type Settings } from "./settings";

/** The fields in `first` come first, and otherwise the policies. */
export function StoredSettings({ settings, first = [] }: { settings: Settings; first?: readonly string[] }) {
  const names = Object.keys(settings);
  const ordered = new Set([...first, ...names.filter(isPolicyList), ...names]);
  return (
    <div class="role-fields stack tight">
      <Properties items={[...ordered].map((name) => toProperty(name, settings[name]))} />
      <p class="muted small">Settings that are empty, zero or false are not shown.</p>
    </div>
  );
}

function toProperty(field: string, value: unknown): Property | false {
  if (isEmpty(value)) return false;
  const label = <code>{field}</code>;
  if (Array.isArray(value))
    return [label, isPolicyList(field) ? <PolicyBadges names={value} /> : <Badges values={value.map(String)} />];
  if (value === true) return [label, <Badge tone="success">true</Badge>];
  if (typeof value === "number" && value > 0 && /(ttl|period|leeway|max_age|timeout)$/.test(field))
    return [label, formatDuration(value * 1000, 4)];
  const text = typeof value === "object" ? JSON.stringify(value, null, 2) : String(value).trimEnd();
  return [
    label,
    <span class={text.includes("\n") ? "mono" : undefined}>
      <SafeText text={text} multiline />
    </span>,
  ];
}
