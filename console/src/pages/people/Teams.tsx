// The list of teams, and one team's page.

import { Pencil, Plus, Trash2, UsersRound } from "lucide";
import { useState } from "preact/hooks";
import { loadItems, task } from "../../api/tasks";
import { Badge, Button, Card, type Column, EmptyState, Icon, Menu, Page, SafeText, Time } from "../../components";
import { plural } from "../../lib/format";
import { useResource } from "../../lib/hooks";
import { navigate, useRoute } from "../../lib/router";
import { EffectiveCard } from "../tasks/effective";
import { AccessCell, AccessList } from "../tasks/inputs";
import { ListCard } from "../tasks/ListCard";
import { PlanDialog } from "../tasks/PlanDialog";
import { ObjectsCard, Pending, StateBadge, StateBanner } from "../tasks/report";
import { useTaskScope } from "../tasks/scope";
import { groupsOf, memberName, type Team } from "./model";
import { breadcrumbsTo, PeopleTabs, PersonName } from "./parts";

const COLUMNS: Column<Team>[] = [
  { header: "Team", width: "26%", cell: ({ name }) => <span class="medium">{name}</span> },
  { header: "Granted", cell: (team) => <AccessCell granted={team} /> },
  { header: "Members", from: 900, width: "26%", cell: (team) => <SafeText text={describeMembers(team)} /> },
  { header: "Status", from: 640, width: "150px", cell: (team) => <StateBadge {...team} /> },
];

const MEMBER_STATES = {
  offboarded: "Offboarded",
  deleted: "Deleted",
  expired: "Ended",
  removed: "Removed by hand",
  unknown: "Unknown",
};

function describeMembers(team: Team): string {
  const [groups, { users }] = [groupsOf(team), team];
  const parts = [
    groups.length > 0 && (groups.length === 1 ? `Group ${groups[0]?.name}` : plural(groups.length, "group")),
    users.length > 0 &&
      (users.length <= 2 ? users.map(memberName).join(", ") : plural(users.length, "person", "people")),
  ];
  return parts.filter(Boolean).join(", ") || "None";
}

export function TeamList() {
  const scope = useTaskScope();
  async function load(search: string, count: number, signal: AbortSignal) {
    // The node cannot search teams, so a search loads them all.
    const page = await loadItems<Team>(
      "teams/list",
      scope.namespace,
      { limit: 200 },
      search ? Infinity : count,
      signal,
    );
    return { ...page, items: page.items.filter(({ name }) => name.includes(search.toLowerCase())) };
  }
  const addButton = (
    <Button variant="primary" icon={Plus} href={scope.href("/people/teams/new")}>
      Add team
    </Button>
  );
  return (
    <PeopleTabs current="/teams" actions={addButton}>
      <ListCard
        label="Teams"
        load={load}
        columns={COLUMNS}
        rowHref={({ name }) => scope.href("/people/teams/team", { name })}
        cli={scope.command("team list")}
        empty={
          <EmptyState icon={UsersRound} tone="accent" title="No teams yet">
            A team gives a group of your identity provider, or people whom you name, access to directories of secrets.
          </EmptyState>
        }
      />
    </PeopleTabs>
  );
}

/** The team that the URL names. */
export function useTeam() {
  const { namespace } = useTaskScope();
  const name = useRoute().query.get("name") ?? "";
  return { name, team: useResource((signal) => task<Team>("teams/show", namespace, { name }, signal), [name]) };
}

export function TeamPage() {
  const scope = useTaskScope();
  const { name, team: resource } = useTeam();
  const [isRemoving, setRemoving] = useState(false);
  const team = resource.data;
  const editHref = scope.href("/people/teams/edit", { name });
  const remove = () => setRemoving(true);
  const acceptCommand = scope.command("team update", name, "--accept-mounts");
  return (
    <Page
      title={name || "Team"}
      breadcrumbs={breadcrumbsTo(scope, "/teams")}
      badges={team && <StateBadge {...team} />}
      cli={[{ label: "Show this team", command: scope.command("team show", name) }]}
      actions={
        team && (
          <>
            <Button icon={Pencil} href={editHref}>
              Change
            </Button>
            <Menu
              label="More actions"
              class="button secondary square"
              items={[{ label: "Remove team", icon: Trash2, isDangerous: true, onSelect: remove }]}
            />
          </>
        )
      }
    >
      {team ? (
        <>
          <StateBanner status={team} editHref={editHref} onRemove={remove} acceptCommand={acceptCommand} />
          <EffectiveCard access={team.effective_access} />
          <TeamSummary team={team} hasLinks />
          <ObjectsCard status={team} />
        </>
      ) : (
        <Pending resource={resource} />
      )}
      {isRemoving && (
        <PlanDialog
          title={`Remove the team ${name}?`}
          route="teams/remove"
          request={{ name }}
          confirmLabel="Remove team"
          typeToConfirm={name}
          cli={scope.command("team delete", name)}
          doneMessage={`Removed the team ${name}.`}
          onDone={() => navigate(scope.href("/people/teams"))}
          onClose={() => setRemoving(false)}
        >
          Its members lose this access immediately. No secret is deleted.
        </PlanDialog>
      )}
    </Page>
  );
}

export function TeamSummary({ team, hasLinks }: { team: Team; hasLinks?: boolean }) {
  const scope = useTaskScope();
  return (
    <div class="columns wide">
      <Card title="Granted">
        <AccessList granted={team} hasLinks={hasLinks} />
      </Card>
      <Card title="Members">
        {team.sso_groups.length + team.users.length === 0 && !team.other_members?.length && <p class="muted">None.</p>}
        <ul class="stack tight" aria-label="Members">
          {groupsOf(team).map(({ name, auth_path }) => (
            <li class="row">
              <span class="avatar">
                <Icon icon={UsersRound} size={13} />
              </span>
              <span class="medium truncate">
                <SafeText text={name} />
              </span>
              <Badge>
                <SafeText text={`Group at auth/${auth_path}/`} />
              </Badge>
            </li>
          ))}
          {team.users.map(({ name, current_name = name, id, until, state }) => (
            <li class="row wrap">
              {hasLinks && state !== "deleted" ? (
                <a href={scope.href("/people/person", { id })}>
                  <PersonName name={current_name} />
                </a>
              ) : (
                <PersonName name={current_name} />
              )}
              {until && (
                <span class="muted small">
                  until <Time ms={Date.parse(until)} exact />
                </span>
              )}
              {state && <Badge tone="warning">{MEMBER_STATES[state] ?? state}</Badge>}
            </li>
          ))}
          {team.other_members?.map(({ name, is_group }) => (
            <li class="row wrap">
              <PersonName name={name} />
              <Badge tone="warning">{is_group ? "Group added by hand" : "Added by hand"}</Badge>
            </li>
          ))}
        </ul>
      </Card>
    </div>
  );
}
