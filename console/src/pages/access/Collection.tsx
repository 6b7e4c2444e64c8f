// The named objects below one route, such as an auth method's roles: their list, the details of one, and its form.

import { Pencil, Plus, Trash2 } from "lucide";
import type { ComponentChildren } from "preact";
import { encodePath } from "../../api/client";
import { hasStatus, ignoreStatus } from "../../api/errors";
import { type Caller, useSession } from "../../api/session";
import {
  Async,
  Button,
  Card,
  Cli,
  type Column,
  confirm,
  Drawer,
  EmptyState,
  type IconNode,
  None,
  SafeText,
  Table,
  toast,
} from "../../components";
import { useResource } from "../../lib/hooks";
import { hrefWithQuery, type QueryValues, setQuery, useRoute } from "../../lib/router";
import { HistoryButton, objectHistoryHref } from "../history/links";
import { RowName, useRowFilter } from "./parts";
import {
  formHref,
  readSettings,
  SettingsDialog,
  type SettingsForm,
  useOpenForm,
  writeSettings,
} from "./SettingsDialog";
import { StoredSettings } from "./StoredSettings";
import { includesCapability, listKeys, operand, ownCapabilities, useCapabilities, useScope } from "./scope";
import { labelOf, type SettingField, type Settings } from "./settings";

/** Reading an object is audited, so a list shows their settings only if it has at most this many. */
const SUMMARIES_MAX = 20;

export interface OpenObject {
  name: string;
  path: string;
  /** `undefined` while they load, or if the user may not read them. */
  settings: Settings | undefined;
  reload: () => void;
}

export interface CollectionKind {
  /** The route of the list, without a final slash. */
  path: string;
  noun: string;
  icon: IconNode;
  /** What one is for. An empty list shows it. */
  purpose: string;
  /** Shown below the title of a form or drawer. */
  context: string;
  /** What deleting one causes. */
  deletion: string;
  columns: readonly Column<Settings>[];
  fields: (isNew: boolean) => SettingsForm["common"];
  suggest?: SettingsForm["suggest"];
  /** Replaces the route's field table. */
  table?: SettingField[];
  /** Changes to the form's field for the name. */
  nameField?: Partial<SettingField>;
  /** Whether the route takes a name with a slash. Otherwise another route would get the request. */
  allowsSlashes?: boolean;
  /** The values that a new one starts with. */
  initial?: Settings;
  /** Turn a read into the form's fields, and those into a write. */
  toForm?: (stored: Settings) => Settings;
  toBody?: (values: Settings) => Settings;
  /** Replaces the list and the reads, for objects whose read returns a secret. */
  readAll?: (namespace: string, signal?: AbortSignal) => Promise<Map<string, Settings>>;
  /** The one that always exists, and cannot be deleted. */
  builtIn?: { name: string; isEditable: boolean };
  /** How history names these objects, if it records them. */
  history?: { kind: string; mount?: string };
  /** The command that shows one, such as `identity client show`. By default `api read`. */
  showCommand?: string;
  /** The settings that the drawer does not list, because `summary` or `details` shows them. */
  omitted?: readonly string[];
  /** Shown in the drawer, above and below the settings. */
  summary?: (object: OpenObject) => ComponentChildren;
  details?: (object: OpenObject) => ComponentChildren;
}

/** The card around a view. */
export interface Frame {
  title: ComponentChildren;
  description: ComponentChildren;
  /** Shown after the view's own actions. */
  menu?: ComponentChildren;
  /** Shown above the view. */
  header?: ComponentChildren;
  /** The query parameters that keep this view open. */
  query?: QueryValues;
}

interface CollectionProps {
  kind: CollectionKind;
  frame: Frame;
  /** The query parameter with the open object's name. It is also the name of the form. */
  parameter: string;
  /** The names to show to a user who may not list them. */
  knownNames?: string[] | undefined;
}

async function findObject(kind: CollectionKind, name: string, namespace: string, signal?: AbortSignal) {
  const stored = kind.readAll
    ? (await kind.readAll(namespace, signal)).get(name)
    : await readSettings(`${kind.path}/${name}`, namespace, signal);
  return stored && (kind.toForm?.(stored) ?? stored);
}

async function readObject(kind: CollectionKind, name: string, namespace: string, signal?: AbortSignal) {
  const settings = await findObject(kind, name, namespace, signal);
  if (!settings) throw new Error(`${kind.path}/${name} does not exist`);
  return settings;
}

/** A write to an existing name would change that object. */
async function requireNewName(kind: CollectionKind, name: string, namespace: string) {
  const existing = await findObject(kind, name, namespace).catch((error) => {
    if (!hasStatus(error, 403) || !error.isDenied) throw error;
    const need = kind.readAll ? `list on ${kind.path}` : `read on ${kind.path}/${name}`;
    throw new Error(`nothing was created. Checking that the name is unused needs ${need}`);
  });
  if (existing) throw new Error(`the ${kind.noun} ${name} already exists`);
}

/** Asks first which objects may be read, so that a list leaves no denials in the audit log. */
async function readSummaries(
  kind: CollectionKind,
  names: string[],
  caller: Caller,
  namespace: string,
  signal: AbortSignal,
) {
  if (names.length === 0 || names.length > SUMMARIES_MAX) return undefined;
  const paths = names.map((name) => `${kind.path}/${name}`);
  const granted = await ownCapabilities(caller, namespace, paths, signal).catch(ignoreStatus(403));
  const readable = names.filter((name) => !granted || includesCapability(granted.get(`${kind.path}/${name}`), "read"));
  const read = async (name: string) =>
    [name, await findObject(kind, name, namespace, signal).catch(() => undefined)] as const;
  return readable.length > 0 ? new Map(await Promise.all(readable.map(read))) : undefined;
}

export function Collection({ kind, frame, parameter, knownNames }: CollectionProps) {
  const { namespace, command } = useScope();
  const { caller } = useSession();
  const [opened, form] = [useRoute().query.get(parameter), useOpenForm()];
  const { path, noun } = kind;
  const can = useCapabilities([`${path}/*`]);
  const list = useResource(async (signal) => {
    const all = !knownNames && (await kind.readAll?.(namespace, signal));
    if (all) return { names: [...all.keys()].sort(), summaries: all };
    const names = knownNames ?? (await listKeys(encodePath(path), namespace, signal));
    return { names, summaries: kind.readAll ? undefined : await readSummaries(kind, names, caller, namespace, signal) };
  }, []);
  const filter = useRowFilter(`Filter ${noun}s`);
  const header = labelOf({ name: noun, kind: "text" });
  const shared = { kind, parameter, onChanged: list.reload };
  return (
    <Card
      flush
      title={frame.title}
      description={frame.description}
      actions={
        <>
          {filter.input}
          {(can?.(`${path}/*`, "create") || can?.(`${path}/*`, "update")) && (
            <Button variant="primary" icon={Plus} href={hrefWithQuery({ ...frame.query, form: parameter })}>
              New {noun}
            </Button>
          )}
          {frame.menu}
        </>
      }
      footer={<Cli command={command("api list", path)} />}
    >
      {frame.header}
      <Async resource={list} rows={4}>
        {({ names, summaries }) => (
          <Table
            label={`${header}s`}
            columns={[
              { header, cell: (name) => <RowName text={name} /> },
              ...(summaries ? kind.columns : []).map((column) => ({
                ...column,
                cell(name: string) {
                  const settings = summaries?.get(name);
                  return settings ? column.cell(settings) : <None />;
                },
              })),
            ]}
            rows={names.filter((name) => filter.matches(name))}
            rowKey={(name) => name}
            rowHref={(name) => hrefWithQuery({ ...frame.query, [parameter]: name })}
            windowed
            empty={
              filter.noMatches || (
                <EmptyState icon={kind.icon} title={knownNames ? `You may not list the ${noun}s` : `No ${noun}s yet`}>
                  {frame.description !== kind.purpose && kind.purpose}
                </EmptyState>
              )
            }
          />
        )}
      </Async>
      {form === parameter && <ObjectDialog {...shared} name={opened ?? undefined} />}
      {opened && form !== parameter && <ObjectDrawer key={opened} {...shared} name={opened} />}
    </Card>
  );
}

interface ObjectProps {
  kind: CollectionKind;
  parameter: string;
  onChanged: () => void;
}

/** Without `name`, it creates an object. */
function ObjectDialog({ kind, parameter, name, onChanged }: ObjectProps & { name: string | undefined }) {
  const { namespace, command } = useScope();
  const { noun, toBody = (values) => values } = kind;
  const pathOf = (object: unknown) => `${kind.path}/${object}`;
  async function save({ name: typed, ...values }: Settings) {
    const target = name ?? String(typed);
    if (target.includes("/") && !kind.allowsSlashes) throw new Error("a name cannot contain a slash");
    if (!name) await requireNewName(kind, target, namespace);
    await writeSettings(pathOf(target), { body: toBody(values), namespace });
    toast(`${name ? "Saved" : "Created"} the ${noun} ${target}.`);
    onChanged();
    setQuery({ form: undefined, [parameter]: target });
  }
  return (
    <SettingsDialog
      title={<SafeText text={name ? `Edit the ${noun} ${name}` : `New ${noun}`} />}
      description={<SafeText text={kind.context} />}
      submitLabel={name ? "Save" : "Create"}
      path={pathOf(name ?? "*")}
      ownTable={kind.table}
      read={name ? (signal) => readObject(kind, name, namespace, signal) : undefined}
      initial={kind.initial}
      suggest={kind.suggest}
      common={[
        !name && { name: "name", kind: "text", isRequired: true, description: undefined, ...kind.nameField },
        ...kind.fields(!name),
      ]}
      cli={({ name: typed, ...values }, operands) =>
        command("api write", pathOf(name ?? (typed || "NAME")), operands(toBody(values)))
      }
      save={save}
    />
  );
}

function ObjectDrawer({ kind, parameter, name, onChanged }: ObjectProps & { name: string }) {
  const { namespace, command } = useScope();
  const { noun } = kind;
  const [path, listPath] = [`${kind.path}/${name}`, `${kind.path}/`];
  const can = useCapabilities([path, listPath]);
  const canRead = kind.readAll ? can?.(listPath, "list") : can?.(path, "read");
  const stored = useResource(
    async (signal) => (canRead ? readObject(kind, name, namespace, signal) : undefined),
    [canRead],
  );
  const close = () => setQuery({ [parameter]: undefined });
  async function remove() {
    const isDeleted = await confirm({
      title: `Delete the ${noun} ${name}?`,
      message: kind.deletion,
      confirmLabel: "Delete",
      isDangerous: true,
      cli: command("api delete", path),
      action: () => writeSettings(path, { method: "DELETE", namespace }),
    });
    if (!isDeleted) return;
    toast(`Deleted the ${noun} ${name}.`);
    onChanged();
    close();
  }
  const builtIn = kind.builtIn?.name === name ? kind.builtIn : undefined;
  const buttons = [
    kind.history && <HistoryButton href={objectHistoryHref({ namespace, name, ...kind.history })} />,
    !builtIn && can?.(path, "delete") && (
      <Button icon={Trash2} onClick={remove}>
        Delete
      </Button>
    ),
    builtIn?.isEditable !== false && can?.(path, "update") && (
      <Button variant="primary" icon={Pencil} href={formHref(parameter)}>
        Edit
      </Button>
    ),
  ];
  const object = { name, path, settings: stored.data, reload: () => [stored.reload(), onChanged()] };
  return (
    <Drawer
      title={<SafeText text={name} />}
      description={<SafeText text={kind.context} />}
      onClose={close}
      cli={kind.showCommand ? command(kind.showCommand, operand(name)) : command("api read", path)}
      footer={stored.data && buttons.some(Boolean) && buttons}
    >
      {(stored.data || canRead === false) && kind.summary?.(object)}
      {canRead === false ? (
        <p class="muted">Your policies do not allow reading its settings.</p>
      ) : (
        <Async resource={stored}>
          {(settings) => {
            const listed = Object.entries(settings).filter(([field]) => !kind.omitted?.includes(field));
            return (
              listed.length > 0 && (
                <section class="detail-section">
                  <StoredSettings settings={Object.fromEntries(listed)} />
                </section>
              )
            );
          }}
        </Async>
      )}
      {kind.details?.(object)}
    </Drawer>
  );
}
