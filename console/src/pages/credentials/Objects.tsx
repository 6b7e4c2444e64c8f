// The connections, roles or static roles of a mount: their list, one's settings and actions, and its form.

import { Lock, Pencil, Plus, ScrollText, SearchX, Trash2 } from "lucide";
import { useState } from "preact/hooks";
import { encodePath } from "../../api/client";
import {
  Async,
  Banner,
  Button,
  Card,
  Cli,
  confirm,
  Drawer,
  EmptyState,
  Properties,
  SafeText,
  Table,
  toast,
} from "../../components";
import { useResource } from "../../lib/hooks";
import { hrefWithQuery, setQuery, useRoute } from "../../lib/router";
import { RowName, useRowFilter } from "../access/parts";
import {
  formHref,
  readSettings,
  requireUnused,
  SettingsDialog,
  useOpenForm,
  writeSettings,
} from "../access/SettingsDialog";
import { listKeys, operand, useCapabilities, useScope } from "../access/scope";
import type { Settings } from "../access/settings";
import { HistoryButton, objectHistoryHref } from "../history/links";
import { CredentialsDialog } from "./CredentialsDialog";
import { describeSettings, LABELS } from "./describe";
import { engineCommand, isObjectName, type OpenMount } from "./model";
import type { ObjectKind } from "./objectKinds";
import { RotationState, UnverifiedNotice } from "./RotationState";

interface ObjectsProps {
  mount: OpenMount;
  kind: ObjectKind;
}

const routeOf = ({ mount, kind }: ObjectsProps, name: string) => `${mount.path}${kind.directory}/${name}`;

async function readObject(props: ObjectsProps, name: string, signal?: AbortSignal) {
  const stored = await readSettings(routeOf(props, name), props.mount.namespace, signal);
  return stored && (props.kind.flatten?.(stored) ?? stored);
}

export function Objects(props: ObjectsProps) {
  const { mount, kind } = props;
  const [name, form] = [useRoute().query.get("name") ?? "", useOpenForm()];
  const isListed = mount.can(`${kind.directory}/`, "list");
  const names = useResource(
    async (signal) =>
      isListed
        ? listKeys(encodePath(mount.path + kind.directory), mount.namespace, signal)
        : mount.named(kind.directory),
    [],
  );
  const filter = useRowFilter(`Filter ${kind.noun}s`);
  const rotationColumn = {
    header: "Rotation",
    cell: (row: string) => <RotationState mount={mount} name={row} isOpen={row === name} />,
  };
  const empty = isListed ? (
    <EmptyState icon={ScrollText} tone="accent" title={`No ${kind.noun}s yet`} />
  ) : (
    <EmptyState icon={Lock} title={`You may not list these ${kind.noun}s`}>
      That needs <code>list</code> on <code>{kind.directory}</code> in this mount.
    </EmptyState>
  );
  return (
    <>
      <Card
        flush
        title={<SafeText text={`${kind.title} of ${mount.path}`} />}
        description={isListed ? kind.description : `The ${kind.noun}s that your policies name.`}
        actions={
          <>
            {!!names.data?.length && filter.input}
            {!kind.hasNoNewForm && mount.can(`${kind.directory}/*`, "update") && (
              <Button variant="primary" icon={Plus} href={formHref("new")}>
                New {kind.noun}
              </Button>
            )}
          </>
        }
        footer={<Cli command={engineCommand(mount, `${kind.command} list`)} />}
      >
        <Async resource={names}>
          {(rows) => (
            <Table
              label={kind.title}
              columns={[
                { header: "Name", cell: (row) => <RowName text={row} /> },
                ...(kind.directory === "static-roles" ? [rotationColumn] : []),
              ]}
              rows={rows.filter((row) => filter.matches(row))}
              rowKey={(row) => row}
              rowHref={(row) => hrefWithQuery({ name: row })}
              windowed
              empty={filter.noMatches || empty}
            />
          )}
        </Async>
      </Card>
      {form === "new" ? (
        <ObjectDialog {...props} name={undefined} onSaved={names.reload} />
      ) : !isObjectName(name) ? null : form === "edit" ? (
        <ObjectDialog {...props} name={name} />
      ) : (
        <ObjectDrawer key={name} {...props} name={name} onDeleted={names.reload} />
      )}
    </>
  );
}

function ObjectDrawer({ name, onDeleted, ...props }: ObjectsProps & { name: string; onDeleted: () => void }) {
  const { mount, kind } = props;
  const { namespace } = mount;
  const scope = useScope();
  const route = routeOf(props, name);
  const credentialsRoute = kind.credentials && `${mount.path}${kind.credentials}/${name}`;
  const rotationRoute = kind.rotation && `${mount.path}${kind.rotation.directory}/${name}`;
  const can = useCapabilities([route, credentialsRoute, rotationRoute].filter((path) => path !== undefined));
  const canRead = can?.(route, "read");
  const stored = useResource(
    async (signal) => (canRead ? ((await readObject(props, name, signal)) ?? null) : undefined),
    [canRead],
  );
  const [isGetting, setGetting] = useState(false);
  const close = () => setQuery({ name: undefined });
  async function remove() {
    const isDeleted = await confirm({
      title: `Delete the ${kind.noun} ${name}?`,
      message: kind.deletion,
      confirmLabel: "Delete",
      isDangerous: true,
      cli: scope.command("api delete", route),
      action: () => writeSettings(route, { method: "DELETE", namespace }),
    });
    if (!isDeleted) return;
    toast(`Deleted the ${kind.noun} ${name}.`);
    close();
    onDeleted();
  }
  async function rotate(path: string) {
    const isRotated = await confirm({
      title: `Rotate the password of ${name}?`,
      message: kind.rotation?.message,
      confirmLabel: "Rotate",
      isDangerous: true,
      cli: engineCommand(mount, `${kind.command} rotate`, operand(name)),
      action: () => writeSettings(path, { body: {}, namespace }),
    });
    if (isRotated) toast(`Rotated the password of ${name}.`);
    // A failed rotation changes its state too.
    stored.reload();
  }
  const buttons = (
    <>
      {can?.(route, "delete") && <Button icon={Trash2} label={`Delete the ${kind.noun}`} onClick={remove} />}
      {kind.noun !== "connection" && (
        <HistoryButton href={objectHistoryHref({ namespace, kind: "role", mount: mount.path, name })} />
      )}
      {rotationRoute && can?.(rotationRoute, "update") && <Button onClick={() => rotate(rotationRoute)}>Rotate</Button>}
      {canRead && can?.(route, "update") && (
        <Button icon={Pencil} href={formHref("edit")}>
          Edit
        </Button>
      )}
      {credentialsRoute && can?.(credentialsRoute, "read") && (
        <Button variant="primary" onClick={() => setGetting(true)}>
          Get credentials
        </Button>
      )}
    </>
  );
  if (isGetting && credentialsRoute) {
    const role = stored.data ?? undefined;
    return <CredentialsDialog {...props} name={name} role={role} onClose={() => setGetting(false)} />;
  }
  return (
    <Drawer
      title={<SafeText text={`${kind.title.slice(0, -1)} ${name}`} />}
      onClose={close}
      cli={
        credentialsRoute
          ? scope.command("run", "--credentials", credentialsRoute, "--watch", "--", "./server")
          : scope.command("api read", route)
      }
      footer={stored.data !== null && buttons}
    >
      {canRead === false ? (
        <p class="muted">Your policies do not allow reading its settings.</p>
      ) : (
        <Async resource={stored}>
          {(settings) =>
            settings ? (
              <Details settings={settings} common={kind.common} />
            ) : (
              <EmptyState icon={SearchX} title={`There is no such ${kind.noun}`} />
            )
          }
        </Async>
      )}
    </Drawer>
  );
}

function Details({ settings: stored, common }: { settings: Settings; common: string[] }) {
  const { last_error: error, unverified_reason: reason, ...settings } = stored;
  return (
    <div class="stack role-fields">
      {!!error && (
        <Banner tone="danger" title="The last rotation failed">
          <SafeText text={String(error)} multiline />
        </Banner>
      )}
      <UnverifiedNotice reason={reason} />
      <Properties items={describeSettings(settings, common)} />
    </div>
  );
}

/** Without a name, it creates an object. */
function ObjectDialog({ name, onSaved, ...props }: ObjectsProps & { name: string | undefined; onSaved?: () => void }) {
  const { mount, kind } = props;
  const scope = useScope();
  async function save({ name: typed, ...body }: Settings) {
    const target = name ?? String(typed);
    if (!isObjectName(target)) throw new Error("a name cannot have a slash, or be “.” or “..”");
    if (name === undefined) await requireUnused(kind.noun, routeOf(props, target), mount.namespace);
    await writeSettings(routeOf(props, target), { body, namespace: mount.namespace });
    toast(`Saved the ${kind.noun} ${target}.`);
    onSaved?.();
  }
  async function read(signal?: AbortSignal) {
    const stored = await readObject(props, name ?? "", signal);
    if (!stored) throw new Error(`there is no such ${kind.noun}`);
    return stored;
  }
  return (
    <SettingsDialog
      title={
        <SafeText text={name === undefined ? `New ${kind.noun} in ${mount.path}` : `Edit the ${kind.noun} ${name}`} />
      }
      description={name === undefined ? kind.description : undefined}
      submitLabel={name === undefined ? "Create" : "Save"}
      path={routeOf(props, name ?? "name")}
      read={name === undefined ? undefined : read}
      common={[
        name === undefined && { name: "name", kind: "text", description: undefined, isRequired: true },
        ...kind.common.map((field) => ({ name: field, label: LABELS[field], ...kind.controls?.[field] })),
      ]}
      isOther={(field) => field.name !== "name"}
      cli={({ name: typed, ...body }, operands) =>
        scope.command("api write", routeOf(props, name ?? String(typed || "NAME")), operands(body))
      }
      save={save}
    />
  );
}
