// A form for a route of Vault's API, derived from the route's field table. It saves what is stored, plus the user's edits.

import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import { encodePath, type RequestOptions, vault } from "../../api/client";
import { ignoreStatus } from "../../api/errors";
import { useSession } from "../../api/session";
import { Async, Button, confirmDiscard, Dialog, toast } from "../../components";
import { sentence } from "../../lib/format";
import { toError, useAction, useResource } from "../../lib/hooks";
import { hrefWithQuery, setQuery, useRoute } from "../../lib/router";
import { interruptedState, useUnsavedWork } from "../../lib/unsaved";
import { SettingControl } from "./SettingControl";
import { useScope } from "./scope";
import {
  type Entry,
  fromEntry,
  isEmpty,
  isPolicyList,
  labelOf,
  loadFields,
  type Option,
  type SettingField,
  type Settings,
  toEntry,
  toOperands,
  valuesToRepeat,
} from "./settings";
import { type Lookup, policyOptions } from "./suggestions";

/** The URL names the open form, so that it opens again, with its edits, after the user had to log in again. */
export const useOpenForm = (): string | null => useRoute().query.get("form");
export const formHref = (form: string): string => hrefWithQuery({ form });
export const openForm = (form: string): void => setQuery({ form }, { replace: false });
export const closeForm = (): void => setQuery({ form: undefined });

export interface SettingsForm {
  title: ComponentChildren;
  description?: ComponentChildren;
  submitLabel: string;
  /** The route whose field table it shows. For a new object, with any name. */
  path: string;
  /** The form describes all its fields itself. The table would need a capability on `path`, whose name is made up. */
  hasOwnFields?: boolean;
  /** Replaces the route's table, if the form's fields are not the route's. */
  ownTable?: SettingField[] | undefined;
  /** Reads what is stored, or `undefined` if nothing is. A form that creates something has none. */
  read?: (signal?: AbortSignal) => Promise<Settings | undefined>;
  /** The values to start from if nothing is stored. They are sent. */
  initial?: Settings;
  /** The fields that come first: names in the table, changes to its rows, or with a `kind` the form's own. */
  common: readonly (string | (Partial<SettingField> & { name: string }) | false)[];
  /** Loads the options of fields, by their names. Policies are suggested without it. */
  suggest?: ((lookup: Lookup) => Promise<Record<string, Option[] | undefined>>) | undefined;
  /** Which of the table's other fields are under "More settings". By default all that have an effect. */
  isOther?: (field: SettingField) => boolean;
  /** The field of a secret that is stored, and would be erased by a write without it. */
  storedSecret?: (stored: Settings) => string | false;
  /** `operands` gives values as `conclave api write` takes them. */
  cli: (body: Settings, operands: (values: Settings) => string[], stored: Settings | undefined) => string;
  /** Sends the request. The dialog then closes, unless this has navigated, or returns `false` because the user declined. */
  save: (body: Settings, stored: Settings | undefined) => Promise<unknown>;
}

export function SettingsDialog(form: SettingsForm) {
  const { namespace } = useScope();
  const { caller } = useSession();
  const loaded = useResource(
    async (signal) => {
      const [table, stored] = await Promise.all([
        form.hasOwnFields ? [] : (form.ownTable ?? loadFields(form.path, namespace, signal)),
        form.read?.(signal),
      ]);
      const lookup = { caller, namespace, signal };
      const policies = table.some(({ name }) => isPolicyList(name)) ? await policyOptions(lookup) : [];
      const suggestions = (await form.suggest?.(lookup)) ?? {};
      const optionsOf = ({ name, options }: SettingField) =>
        isPolicyList(name) ? policies : (suggestions[name] ?? options);
      return { stored, table: table.map((field) => ({ ...field, options: optionsOf(field) })) };
    },
    [form.path],
  );
  if (loaded.data) return <Editing {...form} {...loaded.data} />;
  return (
    <Dialog title={form.title} description={form.description} size="medium" onClose={closeForm}>
      <Async resource={loaded}>{() => null}</Async>
    </Dialog>
  );
}

type Edits = Record<string, Entry>;

function Editing({ table, stored, ...form }: SettingsForm & { table: SettingField[]; stored: Settings | undefined }) {
  const editor = `settings ${useOpenForm()} ${form.path}`;
  const [edits, setEdits] = useState<Edits>(() => interruptedState<Edits>(editor) ?? {});
  const [showsErrors, setShowsErrors] = useState(false);
  const [isExpanded, setExpanded] = useState(false);
  const isEdited = Object.keys(edits).length > 0;
  async function askToClose() {
    if (isEdited && !(await confirmDiscard())) return false;
    closeForm();
    return true;
  }
  useUnsavedWork(editor, isEdited ? edits : undefined, askToClose);

  const start = stored ?? form.initial ?? {};
  const [common, others] = arrange(table, form, stored);
  const fields = [...common, ...others];
  const { changes, errors } = readEdits(fields, edits);
  const bodyFrom = (current: Settings | undefined): Settings => ({
    ...(current ? valuesToRepeat(table, current) : form.initial),
    ...changes,
  });
  const secret = stored && form.storedSecret?.(stored);
  const [dropsSecret, setDropsSecret] = useState(false);
  if (secret && !changes[secret] && !dropsSecret) errors.set(secret, "Enter it again, or choose to remove it.");

  const save = useAction(async () => {
    setShowsErrors(true);
    if (errors.size > 0) return setExpanded(isExpanded || others.some(({ name }) => errors.has(name)));
    // These routes have no check-and-set. Reading again keeps what others changed while the form was open.
    const current = stored && (await form.read?.());
    if (stored) checkUnchanged(fields, changes, stored, current);
    const url = location.href;
    const result = await form.save(bodyFrom(current), current);
    if (result !== false && location.href === url) closeForm();
  });
  function control(field: SettingField, index: number) {
    const original = toEntry(field, start[field.name] ?? field.defaultValue);
    function onEntry(entry: Entry) {
      const { [field.name]: _previous, ...rest } = edits;
      setEdits(JSON.stringify(entry) === JSON.stringify(original) ? rest : { ...rest, [field.name]: entry });
    }
    const isStoredSecret = field.name === secret;
    const isKeptSecret = field.kind === "secret" && !!stored?.[`${field.name}_set`];
    const description = "It is stored but cannot be read, and saving replaces the whole configuration.";
    return (
      <>
        <SettingControl
          key={field.name}
          field={{
            ...field,
            ...(isKeptSecret && { placeholder: "Unchanged" }),
            ...(isStoredSecret && { description, placeholder: "Enter it again" }),
          }}
          entry={edits[field.name] ?? original}
          onEntry={onEntry}
          error={showsErrors ? errors.get(field.name) : undefined}
          autofocus={index === 0 && field === common[0]}
        />
        {isStoredSecret && !changes[field.name] && (
          <SettingControl
            field={{ name: "drop", kind: "flag", label: "Remove the stored one" }}
            entry={dropsSecret}
            onEntry={(entry) => setDropsSecret(entry === true)}
            error={undefined}
          />
        )}
      </>
    );
  }
  const setCount = others.filter(
    ({ name, defaultValue }) => !isEmpty(start[name]) && ![defaultValue, "default-service"].includes(start[name]),
  ).length;
  const invalid = showsErrors ? fields.filter(({ name }) => errors.has(name)).map(labelOf) : [];
  return (
    <Dialog
      title={form.title}
      description={form.description}
      size="medium"
      onClose={askToClose}
      onSubmit={save.run}
      error={invalid.length > 0 ? new Error(`Check ${invalid.join(", ")}`) : save.error}
      cli={form.cli(bodyFrom(stored), (values) => toOperands(fields, values), stored)}
      footer={
        <>
          <Button onClick={askToClose}>Cancel</Button>
          <Button
            type="submit"
            variant="primary"
            isBusy={save.isRunning}
            disabled={!!stored && !isEdited && !dropsSecret}
          >
            {form.submitLabel}
          </Button>
        </>
      }
    >
      {common.map(control)}
      {others.length > 0 && (
        <details class="more-settings" open={isExpanded} onToggle={(event) => setExpanded(event.currentTarget.open)}>
          <summary>More settings {stored && setCount > 0 && <span class="muted">({setCount} set)</span>}</summary>
          <div class="stack">{others.map(control)}</div>
        </details>
      )}
    </Dialog>
  );
}

/** Splits the fields into the common ones, in the form's order, and the others. */
function arrange(table: SettingField[], form: SettingsForm, stored?: Settings): [SettingField[], SettingField[]] {
  const common = form.common.flatMap((listed) => {
    if (!listed) return [];
    const changes = typeof listed === "string" ? { name: listed } : listed;
    const field = { ...table.find(({ name }) => name === changes.name), ...changes };
    // An older node may lack a field. A stored secret need not be entered again.
    return field.kind ? [{ ...field, isRequired: field.isRequired && !stored } as SettingField] : [];
  });
  const others = table.filter((field) => {
    if (field.isInformational || common.some(({ name }) => name === field.name)) return false;
    if ((field.isDeprecated && isEmpty(stored?.[field.name])) || (field.isCreateOnly && stored)) return false;
    return form.isOther?.(field) ?? true;
  });
  // A browser cannot point to an empty control that is folded away, so the node reports it.
  return [common, others.map((field) => ({ ...field, isRequired: false }))];
}

function readEdits(fields: SettingField[], edits: Edits): { changes: Settings; errors: Map<string, string> } {
  const [changes, errors]: [Settings, Map<string, string>] = [{}, new Map()];
  for (const field of fields) {
    const entry = edits[field.name];
    try {
      if (entry !== undefined) changes[field.name] = fromEntry(field, entry);
    } catch (error) {
      errors.set(field.name, toError(error).message);
    }
  }
  return { changes, errors };
}

function checkUnchanged(fields: SettingField[], changes: Settings, stored: Settings, current: Settings | undefined) {
  if (!current) throw new Error("it was deleted while you edited it");
  const differs = ({ name }: SettingField) => JSON.stringify(stored[name]) !== JSON.stringify(current[name]);
  const conflicts = fields.filter((field) => field.name in changes && differs(field)).map(labelOf);
  if (conflicts.length === 0) return;
  throw new Error(`nothing was saved, because another user changed ${conflicts.join(", ")}. Open the form again`);
}

/** Reads an object of Vault's API. `undefined` if it does not exist. */
export async function readSettings<T = Settings>(path: string, namespace: string, signal?: AbortSignal) {
  return (await vault<{ data: T }>(encodePath(path), { namespace, signal }).catch(ignoreStatus(404)))?.data;
}

/** Sends a change, and shows the node's warnings about it. */
export async function writeSettings<T>(path: string, options: RequestOptions): Promise<T> {
  const response = await vault<T & { warnings?: string[] | null }>(encodePath(path), options);
  for (const warning of response.warnings ?? []) toast(sentence(warning), "warning");
  return response;
}

/** A write to an existing name would change that object, so a form that creates one checks first. */
export async function requireUnused(noun: string, path: string, namespace: string): Promise<void> {
  if (await readSettings(path, namespace)) throw new Error(`a ${noun} with this name already exists`);
}
