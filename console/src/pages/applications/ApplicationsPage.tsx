// The Applications section: it chooses the page, and has the list of applications.

import { Boxes, Plus } from "lucide";
import type { ComponentType } from "preact";
import { ignoreStatus } from "../../api/errors";
import { loadItems } from "../../api/tasks";
import { Badge, Button, type Column, EmptyState, Icon, Page, SafeText } from "../../components";
import { listedName } from "../../lib/printedName";
import { useRoute } from "../../lib/router";
import { AccessCell } from "../tasks/inputs";
import { ListCard } from "../tasks/ListCard";
import { StateBadge } from "../tasks/report";
import { NamespacePicker, useTaskScope } from "../tasks/scope";
import { EditAppPage, NewAppPage } from "./AppForm";
import { AppPage } from "./AppPage";
import { methodIcon } from "./login";
import { type App, methodName, type Role, roleId } from "./model";

const PAGES = new Map<string | undefined, ComponentType>([
  ["new", NewAppPage],
  ["app", AppPage],
  ["edit", EditAppPage],
]);

export function ApplicationsPage() {
  const { segments, query } = useRoute();
  const Current = PAGES.get(segments[1]) ?? ApplicationList;
  return <Current key={query.toString()} />;
}

/** A role, with its settings if the task created it. After an interrupted task, the role may not exist. */
interface Row {
  id: string;
  name: string;
  method: string;
  role?: Role;
  app?: App;
}

const COLUMNS: Column<Row>[] = [
  {
    header: "Application",
    cell: ({ name, method }) => (
      <span class="row">
        <span class="avatar square">
          <Icon icon={methodIcon(method)} size={13} />
        </span>
        <span class="medium truncate">
          <SafeText text={name} />
        </span>
      </span>
    ),
  },
  { header: "Logs in with", from: 640, width: "140px", cell: ({ method }) => methodName(method) },
  {
    header: "Granted",
    cell: ({ app, role }) =>
      app ? (
        <AccessCell granted={app} />
      ) : (
        <span class="muted">
          <SafeText text={role?.policies ? `Policies: ${role.policies.join(", ") || "none"}` : "Unknown"} />
        </span>
      ),
  },
  {
    header: "Status",
    from: 900,
    width: "150px",
    cell: ({ app, role }) => (app ? <StateBadge {...app} /> : !role?.is_managed && <Badge>Plain role</Badge>),
  },
];

async function loadRows(namespace: string, search: string, count: number, signal: AbortSignal) {
  const [roles, apps] = await Promise.all([
    loadItems<Role>("applications/list", namespace, { search, limit: 200 }, count, signal),
    loadItems<App>("apps/list", namespace, { limit: 200 }, count, signal).catch(ignoreStatus(403)),
  ]);
  const rows = new Map<string, Row>(
    roles.items.map((role) => [role.id, { id: role.id, name: role.name, method: role.method, role }]),
  );
  for (const app of apps?.items ?? []) {
    const id = roleId(app);
    if (!rows.has(id) && !app.name.includes(listedName(search).toLowerCase())) continue;
    rows.set(id, { ...rows.get(id), id, name: app.name, method: app.login.method, app });
  }
  return { ...roles, items: [...rows.values()].sort((left, right) => left.name.localeCompare(right.name)) };
}

function ApplicationList() {
  const scope = useTaskScope();
  return (
    <Page
      title="Applications"
      description="The services and pipelines that log in, and what they may read."
      actions={
        <>
          <NamespacePicker />
          <Button variant="primary" icon={Plus} href={scope.href("/applications/new")}>
            Connect application
          </Button>
        </>
      }
    >
      <ListCard
        label="Applications"
        load={(search, count, signal) => loadRows(scope.namespace, search, count, signal)}
        columns={COLUMNS}
        rowHref={({ id }) => scope.href("/applications/app", { id })}
        cli={scope.command("app list")}
        empty={
          <EmptyState icon={Boxes} tone="accent" title="No applications yet">
            Connect one that runs in Kubernetes, GitHub Actions, GitLab CI or anywhere else. You get its login, its
            access and the snippet that it needs.
          </EmptyState>
        }
      />
    </Page>
  );
}
