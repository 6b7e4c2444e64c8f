// The identity groups of a namespace: their policies, their members, and the provider's groups that they stand for.

import { Link, Pencil, Plus, Trash2, Users } from "lucide";
import { vault } from "../../api/client";
import { ignoreStatus } from "../../api/errors";
import { authTraits, useMounts } from "../../api/mounts";
import { useSession } from "../../api/session";
import {
  Async,
  Button,
  Card,
  Cli,
  confirm,
  Dialog,
  Drawer,
  EmptyState,
  Properties,
  SafeText,
  Table,
  toast,
} from "../../components";
import { formatNumber, formatTime, plural } from "../../lib/format";
import { useResource } from "../../lib/hooks";
import { hrefWithQuery, setQuery, useRoute } from "../../lib/router";
import { HistoryButton, objectHistoryHref } from "../history/links";
import { GainsAndLosses, previewChange } from "../tasks/effective";
import { authMountsIn } from "./methods";
import { Badges, Code, PolicyBadges, RowName, useRowFilter } from "./parts";
import {
  closeForm,
  formHref,
  readSettings,
  requireUnused,
  SettingsDialog,
  useOpenForm,
  writeSettings,
} from "./SettingsDialog";
import { operand, useCapabilities, useScope } from "./scope";
import { type Option, type Settings, toOptions } from "./settings";
import { entityNames, entityOptions } from "./suggestions";

const [GROUPS, ALIASES] = ["identity/group/id", "identity/group-alias"];
const MEMBERS_SHOWN_MAX = 50;

interface Alias {
  id: string;
  name: string;
  mount_accessor: string;
  mount_path: string;
}

interface ListedGroup {
  name: string;
  alias?: Partial<Alias>;
  num_member_entities: number;
}

type Group = Settings & {
  name: string;
  type: "internal" | "external";
  policies: string[] | null;
  member_entity_ids: string[] | null;
  member_group_ids: string[] | null;
  /** When memberships end, by entity ID. */
  member_ends_ms?: Record<string, number>;
  alias?: Partial<Alias>;
};

async function listGroups(namespace: string, signal: AbortSignal): Promise<[id: string, group: ListedGroup][]> {
  const request = vault<{ data: { key_info: Record<string, ListedGroup> } }>(`${GROUPS}?list=true`, {
    namespace,
    signal,
  });
  return Object.entries((await request.catch(ignoreStatus(404)))?.data.key_info ?? {});
}

/** `stored` is absent for a new group. */
async function confirmAccess(namespace: string, stored: Group | undefined, body: Settings) {
  const [{ name }, { policies, member_entity_ids, member_group_ids }] = [stored ?? body, body];
  if (!policies && !member_entity_ids && !member_group_ids) return true;
  const preview = await previewChange(namespace, { group: { name, policies, member_entity_ids, member_group_ids } });
  if (preview.changes.length + preview.unknown.length === 0) return true;
  const message = (
    <div class="stack">
      <GainsAndLosses preview={preview} />
    </div>
  );
  return confirm({
    title: `${stored ? "Change" : "Create"} the group ${name}?`,
    message,
    confirmLabel: "Change access",
  });
}

export function Groups() {
  const { namespace, command } = useScope();
  const [opened, form] = [useRoute().query.get("group"), useOpenForm()];
  const can = useCapabilities(["identity/group"]);
  const groups = useResource((signal) => listGroups(namespace, signal), []);
  const filter = useRowFilter("Filter groups");
  const options =
    groups.data?.map(([id, { name, alias }]) => ({
      value: id,
      label: alias?.name ? `${alias.name} (${name})` : name,
    })) ?? [];
  return (
    <Card
      flush
      title="Groups"
      description="A group gives its policies to its members. Teams and single sign-on create their own."
      actions={
        <>
          {filter.input}
          {can?.("identity/group", "update") && (
            <Button variant="primary" icon={Plus} href={formHref("group")}>
              New group
            </Button>
          )}
        </>
      }
      footer={<Cli command={command("group list")} />}
    >
      <Async
        resource={groups}
        denied={
          <>
            This needs <code>list</code> on <code>{GROUPS}</code>.
          </>
        }
      >
        {(rows) => (
          <Table
            label="Groups"
            columns={[
              { header: "Group", cell: ([, { name }]) => <RowName text={name} /> },
              {
                header: "Provider's group",
                width: "40%",
                from: 640,
                cell: ([, { alias }]) => <Badges values={alias?.name ? [alias.name] : []} />,
              },
              { header: "Members", width: "100px", cell: ([, group]) => formatNumber(group.num_member_entities) },
            ]}
            rows={rows
              .filter(([, { name, alias }]) => filter.matches(name, alias?.name))
              .sort(([, a], [, b]) => (a.name < b.name ? -1 : 1))}
            rowKey={([id]) => id}
            rowHref={([id]) => hrefWithQuery({ group: id })}
            windowed
            empty={filter.noMatches || <EmptyState icon={Users} title="No groups yet" />}
          />
        )}
      </Async>
      {(opened || form === "group") && (
        <OpenGroup key={opened} id={opened ?? undefined} groups={options} onChanged={groups.reload} />
      )}
    </Card>
  );
}

interface GroupProps {
  /** Absent for a new group. */
  id: string | undefined;
  groups: Option[];
  onChanged: () => void;
}

function OpenGroup({ id, groups, onChanged }: GroupProps) {
  const { namespace } = useScope();
  const form = useOpenForm();
  const { caller } = useSession();
  const isEditing = form === "group" || !id;
  // Only the form needs everyone. Without the people's names, members are shown and entered by ID.
  const entities = useResource(async (signal) => (isEditing ? entityOptions(namespace, signal) : []), [isEditing]);
  const group = useResource(async (signal) => {
    const stored = id ? await readSettings<Group>(`${GROUPS}/${id}`, namespace, signal) : undefined;
    if (id && !stored) throw new Error("this group does not exist");
    const shownIds = stored?.member_entity_ids?.slice(0, MEMBERS_SHOWN_MAX) ?? [];
    return { stored, members: await entityNames(shownIds, { caller, namespace, signal }) };
  }, []);
  function changed() {
    group.reload();
    onChanged();
  }
  if (!group.data || (isEditing && !entities.data)) {
    return (
      <Dialog title="Group" size={form ? "medium" : "drawer"} onClose={() => setQuery({ group: false, form: false })}>
        <Async<unknown> resource={group.data ? entities : group}>{() => null}</Async>
      </Dialog>
    );
  }
  const shared = { id, groups, onChanged: changed };
  const { stored, members } = group.data;
  if (isEditing || !stored) return <GroupDialog {...shared} group={stored} entities={entities.data ?? []} />;
  if (form === "alias") return <AliasDialog {...shared} group={stored} />;
  return <GroupDrawer {...shared} group={stored} entities={members} onChanged={onChanged} />;
}

function GroupDialog({ id, group, groups, entities, onChanged }: GroupProps & { group?: Group; entities: Option[] }) {
  const { namespace, command } = useScope();
  const path = id ? `${GROUPS}/${id}` : "identity/group";
  const hasMembers = group?.type !== "external";
  async function save(body: Settings) {
    if (!id) await requireUnused("group", `identity/group/name/${body.name}`, namespace);
    if (!(await confirmAccess(namespace, group, body))) return false;
    const { data } = await writeSettings<{ data?: { id: string } }>(path, { body, namespace });
    toast(`${id ? "Saved" : "Created"} the group ${body.name ?? group?.name}.`);
    onChanged();
    setQuery({ group: id ?? data?.id, form: body.type === "external" && "alias" });
    return true;
  }
  const types = toOptions({ internal: "Chosen here", external: "Reported by an identity provider at login" });
  return (
    <SettingsDialog
      title={<SafeText text={group ? `Edit the group ${group.name}` : "New group"} />}
      submitLabel={id ? "Save" : "Create"}
      path={path}
      read={id ? (signal) => readSettings(path, namespace, signal) : undefined}
      initial={{ type: "internal" }}
      common={[
        { name: "name", isRequired: true, description: undefined },
        { name: "policies", description: undefined },
        !id && { name: "type", label: "Its members are", description: undefined, options: types },
        hasMembers && {
          name: "member_entity_ids",
          kind: "names",
          label: "Members",
          description: "People appear here after their first login. You can also enter an entity's ID.",
          placeholder: "Find a person",
          options: entities,
        },
        hasMembers && {
          name: "member_group_ids",
          kind: "names",
          label: "Member groups",
          placeholder: "Find a group",
          options: groups.filter(({ value }) => value !== id),
        },
      ]}
      isOther={({ name }) => name === "metadata"}
      cli={(body, operands) => command("api write", path, operands(body))}
      save={save}
    />
  );
}

function AliasDialog({ id, group, onChanged }: GroupProps & { group: Group }) {
  const { namespace, command } = useScope();
  const providers = authMountsIn(useMounts(), namespace).filter((mount) => authTraits(mount)?.has_external_groups);
  const { id: aliasId, name, mount_accessor = providers[0]?.accessor } = group.alias ?? {};
  const bodyOf = (values: Settings) => ({ ...values, canonical_id: id, ...(aliasId && { id: aliasId }) });
  if (!mount_accessor) {
    return (
      <Dialog title="Link a provider's group" onClose={closeForm}>
        <p>First set up single sign-on, or enable an OpenID Connect, JWT, LDAP or GitHub auth method.</p>
      </Dialog>
    );
  }
  return (
    <SettingsDialog
      title="Link a provider's group"
      description={<SafeText text={`Users whose login reports it become members of ${group.name}.`} />}
      submitLabel="Link"
      path={ALIASES}
      initial={{ mount_accessor, ...(name && { name }) }}
      common={[
        { name: "name", label: "The group's name at the provider", isRequired: true, description: undefined },
        {
          name: "mount_accessor",
          label: "Auth method",
          description: "An OpenID Connect or JWT role needs a `groups_claim`.",
          options: providers.map(({ accessor, path }) => ({ value: accessor, label: path })),
        },
      ]}
      isOther={() => false}
      cli={(values, operands) => command("api write", ALIASES, operands(bodyOf(values)))}
      save={async (values) => {
        await writeSettings(ALIASES, { body: bodyOf(values), namespace });
        toast(`Linked the group ${group.name}.`);
        onChanged();
      }}
    />
  );
}

function GroupDrawer({ id, group, groups, entities, onChanged }: GroupProps & { group: Group; entities: Option[] }) {
  const { namespace, command } = useScope();
  const path = `${GROUPS}/${id}`;
  const can = useCapabilities([path, ALIASES]);
  const close = () => setQuery({ group: undefined });
  const isExternal = group.type === "external";
  async function remove() {
    const preview = await previewChange(namespace, { group: { name: group.name, delete: true } });
    const isDeleted = await confirm({
      title: `Delete the group ${group.name}?`,
      message: (
        <div class="stack">
          <p>{`Its members lose its policies immediately. It has ${plural(group.member_entity_ids?.length ?? 0, "member")} and ${plural(group.member_group_ids?.length ?? 0, "member group")}.`}</p>
          <GainsAndLosses preview={preview} />
        </div>
      ),
      confirmLabel: "Delete",
      isDangerous: true,
      cli: command("group delete", operand(group.name)),
      action: () => writeSettings(path, { method: "DELETE", namespace }),
    });
    if (!isDeleted) return;
    toast(`Deleted the group ${group.name}.`);
    onChanged();
    close();
  }
  function named(ids: string[] | null, options: Option[]) {
    const labels = new Map(options.map(({ value, label }) => [value, label]));
    const rest = (ids?.length ?? 0) - MEMBERS_SHOWN_MAX;
    const shown = (ids ?? []).slice(0, MEMBERS_SHOWN_MAX).map((member) => {
      const endsMs = group.member_ends_ms?.[member];
      return (labels.get(member) ?? member) + (endsMs ? ` until ${formatTime(endsMs)}` : "");
    });
    return <Badges values={rest > 0 ? [...shown, `and ${formatNumber(rest)} more`] : shown} />;
  }
  const { name: aliasName, mount_path } = group.alias ?? {};
  return (
    <Drawer
      title={<SafeText text={group.name} />}
      description={isExternal ? "An identity provider reports its members" : "Group"}
      onClose={close}
      cli={command("group show", operand(group.name))}
      footer={
        <>
          <HistoryButton href={objectHistoryHref({ namespace, kind: "group", name: group.name })} />
          {can?.(path, "delete") && (
            <Button icon={Trash2} onClick={remove}>
              Delete
            </Button>
          )}
          {isExternal && can?.(ALIASES, "update") && (
            <Button icon={Link} href={formHref("alias")}>
              {aliasName ? "Change the link" : "Link"}
            </Button>
          )}
          {can?.(path, "update") && (
            <Button variant="primary" icon={Pencil} href={formHref("group")}>
              Edit
            </Button>
          )}
        </>
      }
    >
      <section class="detail-section">
        <Properties
          items={[
            ["Policies", <PolicyBadges names={group.policies ?? []} />],
            isExternal && [
              "Provider's group",
              aliasName ? <SafeText text={`${aliasName} at ${mount_path}`} /> : "Not linked, so it gets no members",
            ],
            ["Members", named(group.member_entity_ids, entities)],
            !isExternal && ["Member groups", named(group.member_group_ids, groups)],
            ["ID", <Code text={id ?? ""} />],
          ]}
        />
      </section>
    </Drawer>
  );
}
