// The control for one field of a settings form.

import { Plus, X } from "lucide";
import { useState } from "preact/hooks";
import { Checkbox, Field, Icon, Input, SafeText, Select, TextArea } from "../../components";
import { visibleText } from "../../lib/invisible";
import { type Entry, labelOf, type Option, type SettingField } from "./settings";

const SUGGESTIONS_MAX = 6;
/** A group can have thousands of members. */
const CHIPS_MAX = 100;

const PLACEHOLDERS: Partial<Record<SettingField["kind"], string>> = {
  duration: "Such as 30m, 12h or 7d",
  integer: "0",
  list: "One per line",
  pairs: "key=value, one per line",
  json: "JSON",
  pem: "-----BEGIN CERTIFICATE-----",
  pems: "-----BEGIN PUBLIC KEY-----",
};

interface SettingControlProps {
  field: SettingField;
  entry: Entry;
  onEntry: (entry: Entry) => void;
  error: string | undefined;
  autofocus?: boolean;
}

export function SettingControl({ field, entry, onEntry, error, autofocus }: SettingControlProps) {
  const { kind, options } = field;
  const hint = field.description?.split("`").map((part, index) => (index % 2 ? <code>{part}</code> : part));
  if (typeof entry === "boolean") {
    return (
      <Checkbox checked={entry} onValue={onEntry} hint={hint}>
        {labelOf(field)}
      </Checkbox>
    );
  }
  function control(text: string) {
    const shared = { value: text, onValue: onEntry, autofocus, required: field.isRequired };
    const placeholder = field.placeholder ?? PLACEHOLDERS[kind];
    if (options) {
      const isOther = !options.some(({ value }) => value === text);
      const other = isOther ? [{ value: text, label: text || "Default" }] : [];
      return <Select value={text} onValue={onEntry} options={[...other, ...options]} />;
    }
    // With any other `autocomplete`, browsers fill in or offer to save the user's own password.
    if (kind === "secret") {
      return <Input {...shared} type="password" autocomplete="one-time-code" placeholder={placeholder} />;
    }
    if (["text", "integer", "duration"].includes(kind) && !text.includes("\n") && !field.rows) {
      return <Input {...shared} placeholder={placeholder} />;
    }
    const rows = Math.min(Math.max(text.split("\n").length, field.rows ?? (kind === "pem" ? 4 : 2)), 10);
    return <TextArea {...shared} mono rows={rows} placeholder={placeholder} />;
  }
  return (
    <Field label={labelOf(field)} hint={hint} error={error}>
      {typeof entry === "string" ? (
        control(entry)
      ) : (
        <NamePicker names={entry} onNames={onEntry} options={options ?? []} placeholder={field.placeholder} />
      )}
    </Field>
  );
}

interface NamePickerProps {
  names: string[];
  onNames: (names: string[]) => void;
  options: readonly Option[];
  placeholder: string | undefined;
}

/** Text that is typed but not yet confirmed with Enter is already the last of `names`, so that saving includes it. */
function NamePicker({ names, onNames, options, placeholder = "Type a name, and press Enter" }: NamePickerProps) {
  const [typed, setTyped] = useState("");
  const chosen = typed.trim() ? names.slice(0, -1) : names;
  const labels = new Map(options.map(({ value, label }) => [value, label]));
  function change(next: string[], text: string) {
    const name = options.find(({ label }) => label === text.trim())?.value ?? text.trim();
    setTyped(text);
    onNames(name ? [...new Set(next), name] : [...new Set(next)]);
  }
  const [taken, query] = [new Set(chosen), typed.trim().toLowerCase()];
  const suggestions = options.filter(({ value, label }) => !taken.has(value) && label.toLowerCase().includes(query));
  const isFound = (name: string) => (labels.get(name) ?? name).toLowerCase().includes(query);
  const shown = chosen.length > CHIPS_MAX ? chosen.filter(isFound).slice(-CHIPS_MAX) : chosen;
  const chip = (name: string, verb: "Add" | "Remove", next: () => string[]) => (
    <button
      key={name}
      type="button"
      class={`chip-button ${verb === "Remove" ? "chosen" : ""}`}
      aria-label={`${verb} ${visibleText(labels.get(name) ?? name)}`}
      onClick={(event) => {
        event.currentTarget.closest(".name-picker")?.querySelector("input")?.focus();
        change(next(), "");
      }}
    >
      {verb === "Add" && <Icon icon={Plus} size={12} />}
      <span class="truncate">
        <SafeText text={labels.get(name) ?? name} />
      </span>
      {verb === "Remove" && <Icon icon={X} size={12} />}
    </button>
  );
  return (
    <div class="name-picker">
      <div class="name-picker-box">
        {shown.map((name) => chip(name, "Remove", () => chosen.filter((other) => other !== name)))}
        {shown.length < chosen.length && <span class="muted small">and {chosen.length - shown.length} more</span>}
        <Input
          value={typed}
          placeholder={placeholder}
          onValue={(text) => change(chosen, text)}
          onKeyDown={(event) => {
            if (event.key !== "Enter" || !query || event.isComposing) return;
            event.preventDefault();
            change(names, "");
          }}
        />
      </div>
      {suggestions.length > 0 && (
        <div class="row wrap name-suggestions">
          {suggestions.slice(0, SUGGESTIONS_MAX).map(({ value }) => chip(value, "Add", () => [...chosen, value]))}
          {suggestions.length > SUGGESTIONS_MAX && <span class="muted small">Type to find more</span>}
        </div>
      )}
    </div>
  );
}
