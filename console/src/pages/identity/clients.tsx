// The applications that use Conclave for single sign-on, and the settings that each needs.

import { AppWindow, Eye, RotateCw } from "lucide";
import { useState } from "preact/hooks";
import { encodePath, vault } from "../../api/client";
import { useSession } from "../../api/session";
import { Async, Banner, Button, confirm, ErrorBanner, Field, Select, toast } from "../../components";
import { useAction, useResource } from "../../lib/hooks";
import type { CollectionKind, OpenObject } from "../access/Collection";
import { writeSettings } from "../access/SettingsDialog";
import { operand, useCapabilities, useScope } from "../access/scope";
import { toOptions } from "../access/settings";
import { listOptions, listWithInfo, mayList } from "../access/suggestions";
import { CopyField } from "../tasks/text";
import { Endpoints } from "./Endpoints";
import { namesColumn, namesIn, textColumn, useCredential } from "./parts";
import { ROUTES } from "./routes";

const CLIENT_TYPES = toOptions({
  confidential: "Confidential: a server that keeps a secret",
  public: "Public: a browser or native application, with PKCE",
});

export const CLIENTS: CollectionKind = {
  path: ROUTES.client,
  noun: "client",
  icon: AppWindow,
  purpose: "A client is an application, such as Grafana, whose users sign in through Conclave.",
  context: "OIDC client",
  deletion: "Nobody can sign in to it any more. The sessions that the application itself keeps do not end.",
  // Reading a client returns its secret.
  readAll: (namespace, signal) => listWithInfo(ROUTES.client, namespace, signal),
  columns: [namesColumn("Assignments", "assignments"), textColumn("Type", "client_type", "130px")],
  fields: (isNew) => [
    { name: "redirect_uris", placeholder: "https://grafana.example.org/login/generic_oauth" },
    { name: "assignments", kind: "names", label: "Who may sign in" },
    isNew && { name: "client_type", options: CLIENT_TYPES, description: "It cannot be changed later." },
  ],
  suggest: async (lookup) => ({
    assignments: await listOptions(ROUTES.assignment, lookup),
    key: await listOptions(ROUTES.key, lookup),
  }),
  showCommand: "identity client show",
  omitted: ["client_id"],
  summary: (client) => <Connection {...client} />,
};

function Connection(client: OpenObject) {
  const { settings } = client;
  return (
    <>
      {settings && namesIn(settings.assignments).length === 0 && (
        <Banner tone="warning">Nobody can sign in until the client has an assignment. Choose Edit.</Banner>
      )}
      <section class="detail-section stack" aria-label="Settings for the application">
        <h3>Settings for the application</h3>
        {settings && <CopyField label="Client ID" value={String(settings.client_id)} />}
        {settings?.client_type !== "public" && <Secret {...client} />}
        {settings && <ProviderSettings clientId={String(settings.client_id)} />}
      </section>
    </>
  );
}

function Secret({ name, path, settings }: OpenObject) {
  const { namespace, command } = useScope();
  const rotatePath = `${path}/rotate-secret`;
  const can = useCapabilities([path, rotatePath]);
  const [secret, setSecret] = useCredential();
  const [clientId, setClientId] = useState<string>();
  const read = useAction(async () => {
    const { data } = await vault<{ data: { client_id: string; client_secret?: string } }>(encodePath(path), {
      namespace,
    });
    setClientId(data.client_id);
    if (!data.client_secret) throw new Error("this is a public client, which has no secret");
    setSecret(data.client_secret);
  });
  async function rotate() {
    const isRotated = await confirm({
      title: `Replace the secret of ${name}?`,
      message: "Nobody can sign in to the application until it has the new secret.",
      confirmLabel: "Replace",
      isDangerous: true,
      cli: command("identity client rotate-secret", operand(name)),
      action: () => writeSettings(rotatePath, { body: {}, namespace }),
    });
    if (!isRotated) return;
    setSecret(undefined);
    toast(`Replaced the secret of ${name}.`);
  }
  return (
    <>
      {!settings && clientId && <CopyField label="Client ID" value={clientId} />}
      {secret && <CopyField label="Client secret" value={secret} isSecret />}
      <div class="row wrap">
        {!secret && can?.(path, "read") && (
          <Button size="small" icon={Eye} isBusy={read.isRunning} onClick={() => read.run()}>
            Read the secret
          </Button>
        )}
        {can?.(rotatePath, "update") && (
          <Button size="small" icon={RotateCw} onClick={rotate}>
            Replace the secret
          </Button>
        )}
        {!secret && can && (
          <span class="muted small">
            {can(path, "read") ? "Reading it is audited." : "You may not read its secret."}
          </span>
        )}
      </div>
      <ErrorBanner error={read.error} />
    </>
  );
}

/** The addresses of the providers that allow a client. */
function ProviderSettings({ clientId }: { clientId: string }) {
  const { namespace } = useScope();
  const { caller } = useSession();
  const [chosen, setChosen] = useState<string>();
  const providers = useResource(
    async (signal) => {
      if (!(await mayList(ROUTES.provider, { caller, namespace, signal }))) return null;
      const all = [...(await listWithInfo(ROUTES.provider, namespace, signal))];
      const allows = (ids: unknown) => namesIn(ids).some((id) => id === "*" || id === clientId);
      return all.filter(([, { allowed_client_ids }]) => allows(allowed_client_ids)).map(([name]) => name);
    },
    [clientId],
  );
  return (
    <Async resource={providers} rows={2}>
      {(names) => {
        if (!names) return <p class="muted">The addresses are unknown, because you may not list the providers.</p>;
        const name = chosen ?? names[0];
        if (!name)
          return <Banner tone="warning">No provider allows this client. Add it to one under Providers.</Banner>;
        return (
          <>
            {names.length > 1 && (
              <Field label="Provider">
                <Select value={name} onValue={setChosen} options={names.map((value) => ({ value, label: value }))} />
              </Field>
            )}
            <Endpoints provider={name} />
          </>
        );
      }}
    </Async>
  );
}
