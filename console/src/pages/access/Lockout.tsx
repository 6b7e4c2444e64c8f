// An auth method's lockout: its settings, and the users who are locked out now.

import { LockOpen, Pencil } from "lucide";
import { vault } from "../../api/client";
import type { Mount } from "../../api/mounts";
import { Async, Button, Card, Cli, confirm, EmptyState, SafeText, Table, toast } from "../../components";
import { formatDuration, plural } from "../../lib/format";
import { useResource } from "../../lib/hooks";
import type { Frame } from "./Collection";
import { LOCKED_USERS_PATH, methodName, tunePath } from "./methods";
import { RowName, useRowFilter } from "./parts";
import { formHref, readSettings, SettingsDialog, useOpenForm, writeSettings } from "./SettingsDialog";
import { useCapabilities, useScope } from "./scope";
import type { SettingField, Settings } from "./settings";

interface LockedUsers {
  by_namespace: { mount_accessors: { mount_accessor: string; alias_identifiers: string[] }[] | null }[] | null;
}

/** The members of `user_lockout_config`. */
const FIELDS: SettingField[] = [
  {
    name: "lockout_threshold",
    kind: "integer",
    label: "Failed logins",
    description: "This many lock a user out. Empty or 0 means 5.",
  },
  { name: "lockout_duration", kind: "duration", label: "Locked for" },
  {
    name: "lockout_counter_reset_duration",
    kind: "duration",
    label: "Forget failures after",
    description: "The count starts again after this time without a failure.",
  },
  {
    name: "lockout_disable",
    kind: "flag",
    isResetIfOmitted: true,
    label: "Never lock anyone out",
    description: "An attacker can then keep guessing a password.",
  },
];

/** A mount that was never tuned reports no settings, and has these. */
const DEFAULTS = { lockout_threshold: 5, lockout_duration: 900, lockout_counter_reset_duration: 900 };

async function readLockout(mount: Mount, signal?: AbortSignal): Promise<Settings> {
  const tuning = (await readSettings(tunePath(mount), mount.namespace, signal)) ?? {};
  const stored = FIELDS.flatMap(({ name }) => (tuning[`user_${name}`] ? [[name, tuning[`user_${name}`]]] : []));
  // An AppRole mount locks nothing out until it has settings.
  const isOff = mount.kind === "approle" && !("user_lockout_disable" in tuning);
  return { ...DEFAULTS, lockout_disable: isOff, ...Object.fromEntries(stored) };
}

async function listLockedUsers({ accessor, namespace }: Mount, signal: AbortSignal): Promise<string[]> {
  const route = `${LOCKED_USERS_PATH}?mount_accessor=${encodeURIComponent(accessor)}`;
  const { data } = await vault<{ data: LockedUsers }>(route, { namespace, signal });
  return (data.by_namespace ?? [])
    .flatMap(({ mount_accessors }) => mount_accessors ?? [])
    .filter(({ mount_accessor }) => mount_accessor === accessor)
    .flatMap(({ alias_identifiers }) => alias_identifiers);
}

function describe(lockout: Settings): string {
  if (lockout.lockout_disable) return "Lockout is off: failed logins never lock anyone out.";
  const duration = (name: string) => formatDuration(Number(lockout[name]) * 1000, 4);
  const failures = plural(Number(lockout.lockout_threshold), "failed login");
  return `After ${failures}, a name is locked for ${duration("lockout_duration")}. Failures are forgotten after ${duration("lockout_counter_reset_duration")}.`;
}

export function Lockout({ mount, frame }: { mount: Mount; frame: Frame }) {
  const { namespace, command } = useScope();
  const form = useOpenForm();
  const [path, unlockPath] = [tunePath(mount), `${LOCKED_USERS_PATH}/${mount.accessor}/unlock/`];
  const can = useCapabilities([path, LOCKED_USERS_PATH, `${unlockPath}*`]);
  const [canRead, canList] = [can?.(path, "read"), can?.(LOCKED_USERS_PATH, "read")];
  const lockout = useResource(async (signal) => (canRead ? readLockout(mount, signal) : undefined), [canRead]);
  const users = useResource(async (signal) => (canList ? listLockedUsers(mount, signal) : undefined), [canList]);
  const filter = useRowFilter("Filter locked names");
  async function unlock(name: string) {
    const isUnlocked = await confirm({
      title: `Unlock ${name}?`,
      message: "Its failed logins are forgotten, and it can log in again immediately.",
      confirmLabel: "Unlock",
      cli: command("api write", unlockPath + name),
      action: () => writeSettings(unlockPath + name, { body: {}, namespace }),
    });
    if (!isUnlocked) return;
    toast(`Unlocked ${name}.`);
    users.reload();
  }
  return (
    <Card
      flush
      title={frame.title}
      description={frame.description}
      actions={[!!users.data?.length && filter.input, frame.menu]}
      footer={<Cli command={command("api read", LOCKED_USERS_PATH)} />}
    >
      {frame.header}
      {canRead && (
        <div class="method-notice">
          <Async resource={lockout} rows={1}>
            {(settings) => (
              <div class="row">
                <p class="grow">{describe(settings)}</p>
                {can?.(path, "update") && (
                  <Button size="small" icon={Pencil} href={formHref("lockout")}>
                    Change
                  </Button>
                )}
              </div>
            )}
          </Async>
        </div>
      )}
      {canList === false ? (
        <p class="method-notice muted">
          Listing who is locked out needs <code>read</code> on <code>{LOCKED_USERS_PATH}</code>.
        </p>
      ) : (
        <Async resource={users} rows={2}>
          {(names) => (
            <Table
              label="Locked out"
              columns={[
                { header: mount.kind === "approle" ? "Role" : "User", cell: (name) => <RowName text={name} /> },
                !!can?.(`${unlockPath}*`, "update") && {
                  header: "",
                  width: "120px",
                  align: "right",
                  cell: (name) => (
                    <Button size="small" icon={LockOpen} onClick={() => unlock(name)}>
                      Unlock
                    </Button>
                  ),
                },
              ]}
              rows={names.filter((name) => filter.matches(name))}
              rowKey={(name) => name}
              windowed
              empty={filter.noMatches || <EmptyState icon={LockOpen} title="Nobody is locked out" />}
            />
          )}
        </Async>
      )}
      {form === "lockout" && <LockoutDialog mount={mount} onSaved={() => [lockout.reload(), users.reload()]} />}
    </Card>
  );
}

function LockoutDialog({ mount, onSaved }: { mount: Mount; onSaved: () => void }) {
  const { namespace, command } = useScope();
  const path = tunePath(mount);
  // Vault's API takes the threshold as a string.
  const bodyOf = ({ lockout_threshold: threshold, ...values }: Settings) => ({
    user_lockout_config: { ...values, ...(threshold !== undefined && { lockout_threshold: String(threshold) }) },
  });
  return (
    <SettingsDialog
      title={<SafeText text={`Lockout of ${methodName(mount)}`} />}
      submitLabel="Save"
      path={path}
      ownTable={FIELDS}
      read={(signal) => readLockout(mount, signal)}
      common={FIELDS}
      cli={(values, operands) => command("api write", path, operands(bodyOf(values)))}
      save={async (values) => {
        await writeSettings(path, { body: bodyOf(values), namespace });
        toast(`Saved the lockout settings of ${methodName(mount)}.`);
        onSaved();
      }}
    />
  );
}
