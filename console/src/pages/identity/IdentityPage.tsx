// Conclave as an identity provider: signed tokens for workloads, and single sign-on for other applications.

import type { Mount } from "../../api/mounts";
import { useSession } from "../../api/session";
import { Async, Card, Denied, Page } from "../../components";
import { useResource } from "../../lib/hooks";
import { href, useRoute } from "../../lib/router";
import { Collection, type CollectionKind } from "../access/Collection";
import { useCapabilities, useScope } from "../access/scope";
import { loadMergedRules, policyPaths } from "../secrets/policyPaths";
import { NamespacePicker } from "../tasks/scope";
import { CLIENTS } from "./clients";
import { Introspect } from "./Introspect";
import { Issuer } from "./Issuer";
import { KEYS } from "./keys";
import { ASSIGNMENTS, PROVIDERS, SCOPES } from "./providers";
import { TOKEN_ROLES } from "./roles";
import { ROUTES } from "./routes";
import "../access/access.css";

/** The tabs that list objects, by their segment in the URL. */
const LISTS = new Map<string, [label: string, kind: CollectionKind]>([
  ["roles", ["Token roles", TOKEN_ROLES]],
  ["keys", ["Keys", KEYS]],
  ["clients", ["Clients", CLIENTS]],
  ["assignments", ["Assignments", ASSIGNMENTS]],
  ["scopes", ["Scopes", SCOPES]],
  ["providers", ["Providers", PROVIDERS]],
]);

export const IdentityPage = () => <IdentityTabs key={useScope().namespace} />;

function IdentityTabs() {
  const { caller } = useSession();
  const { namespace } = useScope();
  const { segments, query } = useRoute();
  const listPaths = [...LISTS.values()].map(([, { path }]) => `${path}/`);
  const can = useCapabilities([...listPaths, ROUTES.introspect, ROUTES.config]);
  const rules = useResource((signal) => loadMergedRules(caller, signal), []);
  /** The objects that the user's policies name, if the user may not list them. */
  function knownNames(kind: CollectionKind): string[] | undefined {
    if (can?.(`${kind.path}/`, "list")) return undefined;
    const routes = [kind.path, ...(kind === TOKEN_ROLES ? [ROUTES.token] : [])].map((route) => `${route}/`);
    const named = policyPaths(rules.data ?? {}, [{ namespace, path: "" } as Mount], routes);
    return named.filter(({ name, isPrefix }) => !isPrefix && !name.includes("/")).map(({ name }) => name);
  }
  const views = [
    ...[...LISTS].map(([segment, [label, kind]]) => {
      const [names, frame] = [knownNames(kind), { title: label, description: kind.purpose }];
      const content = <Collection kind={kind} frame={frame} parameter={kind.noun} knownNames={names} />;
      return { segment, label, content, isOffered: !names || names.length > 0 };
    }),
    {
      segment: "introspect",
      label: "Introspect",
      content: <Introspect />,
      isOffered: can?.(ROUTES.introspect, "update"),
    },
    { segment: "issuer", label: "Issuer", content: <Issuer />, isOffered: can?.(ROUTES.config, "read") },
  ];
  // A tab that is not offered still has a URL, and the node decides.
  const current = views.find(({ segment }) => segment === segments[1]) ?? views.find(({ isOffered }) => isOffered);
  const isReady = !!can && !!rules.data;
  const tabs = views
    .filter((view) => isReady && (view.isOffered || view === current))
    .map((view) => ({
      label: view.label,
      href: href(`/identity/${view.segment}`, { namespace: query.get("namespace") }),
      isCurrent: view === current,
    }));
  return (
    <Page
      title="Identity"
      description="Signed identity tokens for workloads, and single sign-on for your other applications."
      actions={<NamespacePicker />}
      tabs={tabs}
    >
      {isReady && current ? (
        <div class="stack" key={current.segment}>
          {current.content}
        </div>
      ) : (
        <Card flush>
          <Async resource={{ ...rules, data: can && rules.data }}>
            {() => (
              <Denied>
                Your policies allow nothing below <code>identity/oidc/</code>.
              </Denied>
            )}
          </Async>
        </Card>
      )}
    </Page>
  );
}
