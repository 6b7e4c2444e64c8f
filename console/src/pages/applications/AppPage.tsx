// One application: its login, access, live credentials and last activity. If the task connected it, it can be changed here.

import { KeyRound, Pencil, Trash2 } from "lucide";
import { useState } from "preact/hooks";
import { ignoreStatus } from "../../api/errors";
import { useSession } from "../../api/session";
import { task } from "../../api/tasks";
import { Badge, Banner, Button, Card, Menu, Page, Properties, type Property } from "../../components";
import { useResource } from "../../lib/hooks";
import { navigate, useRoute } from "../../lib/router";
import { HistoryButton, objectHistoryHref } from "../history/links";
import { EffectiveCard } from "../tasks/effective";
import { AccessList } from "../tasks/inputs";
import { activityItems, CredentialsCard, LastUsed, LeasesCard, type LiveView, PoliciesCard } from "../tasks/live";
import { PlanDialog } from "../tasks/PlanDialog";
import { ObjectsCard, Pending, StateBadge, StateBanner } from "../tasks/report";
import { useTaskScope } from "../tasks/scope";
import { Code, Notices } from "../tasks/text";
import { listCrumb } from "./AppForm";
import { CheckCard, SecretIdDialog, SnippetsCard } from "./connect";
import { loginProperties } from "./login";
import { type AppDetails, methodName, type Role, roleId, snippetAddresses } from "./model";

interface LiveRole extends LiveView {
  application: Role;
}

/** A plain role has no `details`, and an interrupted task may have left no `live` role. */
async function loadApplication(namespace: string, id: string, name: string, signal: AbortSignal) {
  const loadingLive = task<LiveRole>("applications/show", namespace, { application: id }, signal);
  const [live, named] = await Promise.all([
    loadingLive.catch(ignoreStatus(403, 404)),
    task<AppDetails>("apps/show", namespace, { name, addresses: snippetAddresses() }, signal).catch(
      ignoreStatus(400, 403, 404, 409),
    ),
  ]);
  // Another auth method can have a role of the same name.
  const details = named && roleId(named.app) === id ? named : undefined;
  return { live: details ? live : await loadingLive, details };
}

export function AppPage() {
  const scope = useTaskScope();
  const { caller } = useSession();
  const id = useRoute().query.get("id") ?? "";
  const name = id.slice(id.lastIndexOf("/") + 1);
  const resource = useResource((signal) => loadApplication(scope.namespace, id, name, signal), [id]);
  const [dialog, setDialog] = useState<"secret-id" | "remove">();
  const { live, details } = resource.data ?? {};
  const app = details?.app;
  const editHref = scope.href("/applications/edit", { name });
  const [remove, close] = [() => setDialog("remove"), () => setDialog(undefined)];
  const acceptCommand = scope.command("app update", name, "--accept-mounts");
  const isPlain = live && !live.application.is_managed;
  const items = [
    ...activityItems(caller, `role:${name}`),
    app && { label: "Remove application", icon: Trash2, isDangerous: true, onSelect: remove },
  ];
  return (
    <Page
      title={name || "Application"}
      breadcrumbs={[listCrumb(scope)]}
      badges={app ? <StateBadge {...app} /> : isPlain && <Badge>Plain role</Badge>}
      cli={[{ label: "Show this application", command: scope.command("app show", app ? name : id) }]}
      actions={
        resource.data && (
          <>
            <HistoryButton
              href={objectHistoryHref({
                namespace: scope.namespace,
                kind: "role",
                mount: live?.application.mount,
                name,
              })}
            />
            {app?.login.method === "approle" && (
              <Button icon={KeyRound} onClick={() => setDialog("secret-id")}>
                New secret ID
              </Button>
            )}
            {app && (
              <Button icon={Pencil} href={editHref}>
                Change
              </Button>
            )}
            <Menu label="More actions" class="button secondary square" items={items} />
          </>
        )
      }
    >
      {app && <StateBanner status={app} editHref={editHref} onRemove={remove} acceptCommand={acceptCommand} />}
      {isPlain && <PlainRoleBanner role={live.application} />}
      {resource.data ? <Cards {...resource.data} onChanged={resource.reload} /> : <Pending resource={resource} />}
      {dialog === "secret-id" && <SecretIdDialog name={name} onDone={resource.reload} onClose={close} />}
      {dialog === "remove" && (
        <PlanDialog
          title={`Remove the application ${name}?`}
          route="apps/remove"
          request={{ name }}
          confirmLabel="Remove application"
          typeToConfirm={name}
          cli={scope.command("app delete", name)}
          doneMessage={`Removed the application ${name}.`}
          onDone={() => navigate(scope.href("/applications"))}
          onClose={close}
        >
          It can no longer log in or read, also with the tokens that it has. No secret is deleted.
        </PlanDialog>
      )}
    </Page>
  );
}

function PlainRoleBanner({ role: { mount, name } }: { role: Role }) {
  const roleHref = useTaskScope().href("/access/auth", { mount, role: name });
  return (
    <Banner
      action={
        <Button size="small" href={roleHref}>
          Open the role
        </Button>
      }
    >
      This role was not created by connecting an application. Change it under Access.
    </Banner>
  );
}

function roleProperties({ method, mount, bindings }: Role): Property[] {
  const describe = (value: unknown) =>
    Array.isArray(value) ? value.join(", ") : typeof value === "string" ? value : JSON.stringify(value);
  return [
    ["Method", methodName(method)],
    ["Auth method", <Code text={mount} />],
    ...Object.entries(bindings).map(([field, value]): Property => [field, <Code text={describe(value)} />]),
  ];
}

function Cards({ live, details, onChanged }: Awaited<ReturnType<typeof loadApplication>> & { onChanged: () => void }) {
  const app = details?.app;
  const login = app ? loginProperties(app) : live ? roleProperties(live.application) : [];
  return (
    <>
      <Notices title="Not everything is known" tone="neutral" items={live?.unknown ?? []} />
      <div class="with-facts">
        <div class="stack">
          <EffectiveCard access={live?.effective_access} />
          {app && (
            <Card title="Granted">
              <AccessList granted={app} hasLinks />
            </Card>
          )}
          {live && <PoliciesCard view={live} />}
          {live && <CredentialsCard view={live} rolePath={live.application.id} onRevoked={onChanged} />}
          {live && <LeasesCard view={live} />}
          {details && <SnippetsCard {...details} />}
          {app && <CheckCard app={app} />}
          {app && <ObjectsCard status={app} />}
        </div>
        <Card title="Login">
          <Properties
            items={[
              ["Last activity", <LastUsed use={live?.last_activity ?? { state: "unknown" }} />],
              ...login,
              !!details?.role_id && ["Role ID", <Code text={details.role_id} />],
            ]}
          />
        </Card>
      </div>
    </>
  );
}
