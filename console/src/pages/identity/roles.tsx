// The roles of identity tokens, and getting a token of one.

import { IdCard } from "lucide";
import { encodePath, vault } from "../../api/client";
import { useSession } from "../../api/session";
import { Button, Cli, ErrorBanner } from "../../components";
import { useAction } from "../../lib/hooks";
import type { CollectionKind, OpenObject } from "../access/Collection";
import { operand, useCapabilities, useScope } from "../access/scope";
import { listOptions } from "../access/suggestions";
import { CopyField } from "../tasks/text";
import { Claims, durationColumn, templateField, textColumn, useCredential } from "./parts";
import { ROUTES } from "./routes";

export const TOKEN_ROLES: CollectionKind = {
  path: ROUTES.role,
  noun: "role",
  history: { kind: "role" },
  icon: IdCard,
  purpose: "A role sets the key, audience and claims of the identity tokens that callers get for themselves.",
  context: "Role for identity tokens",
  deletion: "It issues no more tokens. Existing ones stay valid until they expire.",
  columns: [textColumn("Key", "key", "20%"), textColumn("Audience", "client_id", "30%"), durationColumn("TTL", "ttl")],
  initial: { key: "default" },
  fields: () => [
    "key",
    "ttl",
    { name: "client_id", label: "Audience (client ID)", placeholder: "Generated" },
    templateField('{"groups": {{identity.entity.groups.names}}}'),
  ],
  suggest: async (lookup) => ({ key: await listOptions(ROUTES.key, lookup) }),
  details: (role) => <GetToken {...role} />,
};

function GetToken({ name }: OpenObject) {
  const { namespace, command } = useScope();
  const { caller } = useSession();
  const path = `${ROUTES.token}/${name}`;
  const can = useCapabilities([path]);
  const [token, setToken] = useCredential();
  const request = useAction(async () => {
    setToken(undefined);
    setToken((await vault<{ data: { token: string } }>(encodePath(path), { namespace })).data.token);
  });
  if (!can?.(path, "read")) return null;
  return (
    <section class="detail-section stack" aria-label="Token">
      <div class="row">
        <h3 class="grow">Your identity token</h3>
        <Button size="small" isBusy={request.isRunning} onClick={() => request.run()}>
          Get a token
        </Button>
      </div>
      <ErrorBanner error={request.error} />
      {token ? (
        <>
          <CopyField key={token} label="Identity token" value={token} isSecret />
          <Claims token={token} />
        </>
      ) : (
        <p class="muted">
          {caller.identity?.entity_id
            ? "It states who you are to anyone who trusts this issuer. Getting one is audited."
            : "A token describes an entity, and yours has none. Log in with an auth method instead of a token."}
        </p>
      )}
      <Cli command={command("identity token", operand(name))} />
    </section>
  );
}
