// The OIDC providers, their scopes, and the assignments that decide who may sign in to a client.

import { Braces, Globe, UserCheck } from "lucide";
import { useSession } from "../../api/session";
import { type Column, Properties } from "../../components";
import { formatNumber } from "../../lib/format";
import { useResource } from "../../lib/hooks";
import type { CollectionKind } from "../access/Collection";
import { Badges } from "../access/parts";
import { useScope } from "../access/scope";
import type { Settings } from "../access/settings";
import { entityOptions, type Lookup, listOptions, mayList } from "../access/suggestions";
import { Endpoints } from "./Endpoints";
import { clientIdOptions, namesColumn, namesIn, templateField, textColumn } from "./parts";
import { ROUTES } from "./routes";

const countColumn = (header: string, field: string): Column<Settings> => ({
  header,
  width: "100px",
  cell(settings) {
    const ids = namesIn(settings[field]);
    return ids.includes("*") ? "All" : formatNumber(ids.length);
  },
});

export const PROVIDERS: CollectionKind = {
  path: ROUTES.provider,
  noun: "provider",
  icon: Globe,
  purpose: "A provider has the addresses that clients use, and decides which clients and scopes it serves.",
  context: "OIDC provider",
  deletion: "Its addresses stop working, so nobody can sign in through it.",
  columns: [countColumn("Clients", "allowed_client_ids"), { ...namesColumn("Scopes", "scopes_supported"), from: 640 }],
  // A read returns the whole issuer URL, but a write takes only its origin.
  toForm: (stored) => ({ ...stored, issuer: String(stored.issuer).replace(/^(\w+:\/\/[^/]+).*/s, "$1") }),
  fields: () => [
    { name: "allowed_client_ids", kind: "names", label: "Clients" },
    { name: "scopes_supported", kind: "names", label: "Scopes" },
    { name: "issuer", label: "Address", placeholder: "That of the Issuer tab" },
  ],
  suggest: async (lookup) => ({
    allowed_client_ids: await clientIdOptions(lookup, ["client"]),
    scopes_supported: await listOptions(ROUTES.scope, lookup),
  }),
  builtIn: { name: "default", isEditable: true },
  omitted: ["issuer"],
  summary: ({ name }) => (
    <section class="detail-section stack">
      <Endpoints provider={name} />
    </section>
  ),
};

export const SCOPES: CollectionKind = {
  path: ROUTES.scope,
  noun: "scope",
  icon: Braces,
  purpose: "A scope adds claims, such as a user's groups, for the clients that request it.",
  context: "OIDC scope",
  deletion: "Clients no longer get its claims. A scope that a provider offers cannot be deleted.",
  columns: [textColumn("Description", "description", "60%")],
  fields: () => [templateField('{"groups": {{identity.entity.groups.names}}}'), "description"],
};

async function memberOptions(lookup: Lookup) {
  const [group_ids, listsPeople] = await Promise.all([
    listOptions("identity/group/id", lookup, (id, { name }) => ({ value: id, label: String(name) })),
    mayList("identity/entity/id", lookup),
  ]);
  return { group_ids, entity_ids: listsPeople ? await entityOptions(lookup.namespace, lookup.signal) : undefined };
}

export const ASSIGNMENTS: CollectionKind = {
  path: ROUTES.assignment,
  noun: "assignment",
  icon: UserCheck,
  purpose: "An assignment names the groups and people who may sign in to the clients that have it.",
  context: "OIDC assignment",
  deletion: "An assignment that a client has cannot be deleted.",
  columns: [countColumn("Groups", "group_ids"), countColumn("People", "entity_ids")],
  fields: () => [
    { name: "group_ids", kind: "names", label: "Groups", placeholder: "Find a group", description: undefined },
    {
      name: "entity_ids",
      kind: "names",
      label: "People",
      placeholder: "Find a person",
      description: "People appear here after their first login. You can also enter an entity's ID.",
    },
  ],
  suggest: memberOptions,
  builtIn: { name: "allow_all", isEditable: false },
  omitted: ["group_ids", "entity_ids"],
  summary: ({ settings }) => settings && <Members assignment={settings} />,
};

function Members({ assignment }: { assignment: Settings }) {
  const { namespace } = useScope();
  const { caller } = useSession();
  const options = useResource((signal) => memberOptions({ caller, namespace, signal }), []).data;
  function named(field: "group_ids" | "entity_ids") {
    const labels = new Map([
      ["*", "All"],
      ...(options?.[field] ?? []).map(({ value, label }) => [value, label] as const),
    ]);
    return <Badges values={namesIn(assignment[field]).map((id) => labels.get(id) ?? id)} />;
  }
  return (
    <section class="detail-section">
      <Properties
        items={[
          ["Groups", named("group_ids")],
          ["People", named("entity_ids")],
        ]}
      />
    </section>
  );
}
