// One person: their logins, groups, access, live credentials and last activity.

import { History, KeyRound, Link, Trash2, Unlink, UserCheck, UserX } from "lucide";
import { useState } from "preact/hooks";
import { vault } from "../../api/client";
import { useSession } from "../../api/session";
import { storeRuledOut } from "../../api/storage";
import { task } from "../../api/tasks";
import { Badge, Banner, Button, Card, Menu, Page, Properties, SafeText, Time } from "../../components";
import { useResource } from "../../lib/hooks";
import { navigate, setQuery, useRoute } from "../../lib/router";
import { historyItem, objectHistoryHref } from "../history/links";
import { EffectiveCard } from "../tasks/effective";
import { activityItems, CredentialsCard, LastUsed, LeasesCard, type LiveView, PoliciesCard } from "../tasks/live";
import { PlanDialog } from "../tasks/PlanDialog";
import { Pending } from "../tasks/report";
import { useTaskScope } from "../tasks/scope";
import { Code, Notices } from "../tasks/text";
import { type LinkChange, LinkDialog, type Question, Questions } from "./linking";
import { authPath, hasEntity, methodName, type Person, type PersonLogin } from "./model";
import { breadcrumbsTo, PersonStatus } from "./parts";
import { PasswordDialog, pathOption } from "./UserDialogs";

const TEAM_PREFIX = "team-";

const INACTIVE_STATES = {
  stale: ["Stale", "It grants nothing until their next login there, but its denials apply."],
  ended: ["Ended", ""],
  pending: ["Pending", "It applies from their next login there."],
};

interface Membership {
  id: string;
  name: string | null;
  is_external: boolean;
  state?: "active" | keyof typeof INACTIVE_STATES;
  /** The auth method that reports it. */
  provider?: string | null;
  /** Its name at that provider. */
  provider_group?: string | null;
  confirmed_ms?: number | null;
  ends_ms?: number | null;
}

interface PersonDetails extends LiveView {
  person: Person;
  groups: Membership[];
  inactive_groups?: Membership[];
  suggested_links?: Question[];
}

type OpenDialog = { kind: "enable" } | { kind: "password" | "remove"; login: PersonLogin };

export function PersonPage() {
  const scope = useTaskScope();
  const { caller } = useSession();
  const id = useRoute().query.get("id") ?? "";
  const details = useResource(
    (signal) => task<PersonDetails>("people/show", scope.namespace, { person: id }, signal),
    [id],
  );
  const [dialog, setDialog] = useState<OpenDialog>();
  const [link, setLink] = useState<LinkChange>();
  const breadcrumbs = breadcrumbsTo(scope, "");
  if (!details.data) {
    return (
      <Page title="Person" breadcrumbs={breadcrumbs}>
        <Pending resource={details} />
      </Page>
    );
  }
  const { person, unknown, suggested_links = [] } = details.data;
  const offboardHref = scope.href("/people/offboard", { id: person.id });
  const isSelf = person.id === caller.identity?.entity_id;
  const users = person.logins.filter(({ method, mount }) => method === "userpass" && mount);
  const { namespace } = scope;
  async function openHistory() {
    // History has the entity's name, which need not be the one that is shown.
    const route = `identity/entity/id/${person.id}`;
    const entity =
      hasEntity(person) && (await vault<{ data: { name: string } }>(route, { namespace }).catch(() => undefined));
    const name = entity ? entity.data.name : person.name;
    navigate(objectHistoryHref({ namespace, kind: hasEntity(person) ? "person" : "user", name }));
  }
  const userItems = users.flatMap((login) => {
    const suffix = users.length > 1 ? ` at ${login.mount}` : "";
    return [
      {
        ...historyItem(objectHistoryHref({ namespace, kind: "user", mount: login.mount, name: login.name })),
        label: `History of the user${suffix}`,
      },
      { label: `Reset password${suffix}`, icon: KeyRound, onSelect: () => setDialog({ kind: "password", login }) },
      {
        label: `Remove user${suffix}`,
        icon: Trash2,
        isDangerous: true,
        onSelect: () => setDialog({ kind: "remove", login }),
      },
    ];
  });
  const identity = hasEntity(person) ? `entity:${person.id}` : `user:${person.name}`;
  return (
    <Page
      title={person.name}
      breadcrumbs={breadcrumbs}
      badges={
        <>
          <PersonStatus person={person} />
          {isSelf && <Badge tone="accent">You</Badge>}
        </>
      }
      cli={[{ label: "Show this person", command: scope.command("user show", person.id) }]}
      actions={
        <>
          <Button icon={History} onClick={openHistory}>
            History
          </Button>
          {person.is_disabled ? (
            <Button icon={UserCheck} onClick={() => setDialog({ kind: "enable" })}>
              Enable
            </Button>
          ) : (
            !isSelf && (
              <Button icon={UserX} href={offboardHref}>
                Offboard
              </Button>
            )
          )}
          <Menu
            label="More actions"
            class="button secondary square"
            items={[...activityItems(caller, identity), ...userItems]}
          />
        </>
      }
    >
      {person.is_disabled && (
        <Banner
          title="This person cannot log in"
          action={
            <Button size="small" href={offboardHref}>
              Offboarding checklist
            </Button>
          }
        >
          The access below applies again only if you enable them.
        </Banner>
      )}
      <Notices title="Not everything is known" tone="neutral" items={unknown} />
      <div class="with-facts">
        <div class="stack">
          {suggested_links.length > 0 && (
            <Card flush title="Possibly the same person" description="Offboarding covers only what is linked.">
              <Questions label="Suggested links" questions={suggested_links} onLink={setLink} />
            </Card>
          )}
          <EffectiveCard access={details.data.effective_access} />
          <PoliciesCard view={details.data} />
          <CredentialsCard view={details.data} onRevoked={details.reload} />
          <LeasesCard view={details.data} />
        </div>
        <Facts details={details.data} onLink={setLink} />
      </div>
      {link && (
        <LinkDialog
          {...link}
          person={person}
          onDone={(linked) => (linked.id === id ? details.reload() : setQuery({ id: linked.id }))}
          onClose={() => setLink(undefined)}
        />
      )}
      {dialog && (
        <PersonDialog dialog={dialog} person={person} onDone={details.reload} onClose={() => setDialog(undefined)} />
      )}
    </Page>
  );
}

function Facts({ details, onLink }: { details: PersonDetails; onLink: (change: LinkChange) => void }) {
  const { person, last_activity, unknown } = details;
  const groups = [...details.groups, ...(details.inactive_groups ?? [])];
  const logins = [
    ...person.logins.map((login) => ({
      method: methodName(login),
      text: login.mount ? `${login.name} at ${login.mount}` : login.name,
      canUnlink: !!login.mount && person.logins.length > 1,
    })),
    ...(person.certificate_principals ?? []).map((text) => ({ method: "Client certificate", text, canUnlink: true })),
  ];
  const otherNames = person.names.filter((name) => name !== person.name && !name.startsWith("entity_"));
  return (
    <div class="stack">
      <Card title="Details">
        <Properties
          items={[
            ["Last activity", <LastUsed use={last_activity} />],
            otherNames.length > 0 && ["Other names", <SafeText text={otherNames.join(", ")} />],
            ["ID", <Code text={person.id} />],
          ]}
        />
      </Card>
      <Card
        flush
        title="Logins"
        actions={
          <Button size="small" icon={Link} onClick={() => onLink({ verb: "link", login: "" })}>
            Link a login
          </Button>
        }
      >
        {logins.length === 0 && <p class="line muted">None.</p>}
        <ul class="line-list" aria-label="Logins">
          {logins.map(({ method, text, canUnlink }) => (
            <li class="line">
              <span class="two-lines grow">
                <span class="medium">{method}</span>
                <span class="muted small">
                  <SafeText text={text} />
                </span>
              </span>
              {canUnlink && (
                <Button
                  variant="ghost"
                  size="small"
                  icon={Unlink}
                  label={`Unlink ${text}`}
                  onClick={() => onLink({ verb: "unlink", login: text })}
                />
              )}
            </li>
          ))}
        </ul>
      </Card>
      <Card flush title="Teams and groups">
        {groups.length === 0 && <p class="line muted">{unknown.length > 0 ? "None found." : "None."}</p>}
        <ul class="line-list" aria-label="Teams and groups">
          {groups.map((group) => (
            <GroupLine {...group} />
          ))}
        </ul>
      </Card>
    </div>
  );
}

function GroupLine(membership: Membership) {
  const { id, name, is_external, state = "active", provider, provider_group, confirmed_ms, ends_ms } = membership;
  const scope = useTaskScope();
  const team = !is_external && name?.startsWith(TEAM_PREFIX) && name.slice(TEAM_PREFIX.length);
  const [inactive, explanation] = state === "active" ? [] : (INACTIVE_STATES[state] ?? [state]);
  return (
    <li class="line">
      <span class="two-lines grow breakable">
        {team ? (
          <a class="link" href={scope.href("/people/teams/team", { name: team })}>
            <SafeText text={team} />
          </a>
        ) : (
          <SafeText text={provider_group ?? name ?? id} />
        )}
        {provider && (
          <span class="muted small">
            <SafeText text={provider} />
            {state !== "pending" && <>, confirmed {confirmed_ms ? <Time ms={confirmed_ms} /> : "at an unknown time"}</>}
          </span>
        )}
        {!!ends_ms && (
          <span class="muted small">
            Until <Time ms={ends_ms} exact />
          </span>
        )}
        {explanation && <span class="muted small">{explanation}</span>}
      </span>
      <Badge tone={inactive ? "warning" : "neutral"}>
        {inactive ?? (team ? "Team" : is_external ? "Provider's group" : "Group")}
      </Badge>
    </li>
  );
}

function PersonDialog(props: { dialog: OpenDialog; person: Person; onDone: () => void; onClose: () => void }) {
  const { dialog, person, onDone, onClose } = props;
  const scope = useTaskScope();
  if (dialog.kind === "enable") {
    return (
      <PlanDialog
        title={`Enable ${person.name}?`}
        route="people/enable"
        request={{ person: person.id }}
        confirmLabel="Enable"
        cli={scope.command("user enable", person.id)}
        doneMessage={`Enabled ${person.name}.`}
        onDone={() => {
          storeRuledOut(person.id, undefined);
          onDone();
        }}
        onClose={onClose}
      >
        They can log in again, with the access that they had. Revoked credentials stay revoked.
      </PlanDialog>
    );
  }
  const { login } = dialog;
  if (dialog.kind === "password") return <PasswordDialog login={login} onDone={onDone} onClose={onClose} />;
  return (
    <PlanDialog
      title={`Remove the user ${login.name}?`}
      route="users/remove"
      request={{ name: login.name, auth_path: authPath(login) }}
      confirmLabel="Remove user"
      typeToConfirm={login.name}
      cli={scope.command("user delete", login.name, pathOption(login))}
      doneMessage={`Removed ${login.name}.`}
      onDone={() => navigate(scope.href("/people"))}
      onClose={onClose}
    >
      Their password stops working. If this person is leaving, offboard them first: that also finds the credentials that
      they created and the secrets to rotate.
    </PlanDialog>
  );
}
