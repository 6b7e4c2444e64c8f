// A provider's addresses, from the discovery document that applications read too.

import { encodePath, vault } from "../../api/client";
import { Async } from "../../components";
import { useResource } from "../../lib/hooks";
import { useScope } from "../access/scope";
import { MoreOptions } from "../tasks/TaskFlow";
import { CopyField } from "../tasks/text";
import { DISCOVERY_PATH, ROUTES } from "./routes";

interface Discovery {
  issuer: string;
  authorization_endpoint: string;
  token_endpoint: string;
  userinfo_endpoint: string;
  jwks_uri: string;
  scopes_supported: string[];
}

export function Endpoints({ provider }: { provider: string }) {
  const { namespace } = useScope();
  const path = encodePath(`${ROUTES.provider}/${provider}`) + DISCOVERY_PATH;
  const discovery = useResource((signal) => vault<Discovery>(path, { namespace, signal }), [path]);
  return (
    <Async resource={discovery} rows={2}>
      {({ issuer, ...document }) => (
        <>
          <CopyField label="Issuer URL" value={issuer} />
          <CopyField label="Scopes" value={document.scopes_supported.join(" ")} />
          {document.scopes_supported.length === 1 && (
            <p class="muted small">
              The application learns only the user's ID. For a name, an email address or groups, create a scope and add
              it to the provider.
            </p>
          )}
          <MoreOptions label="The application asks for each address" isOpen={false}>
            <CopyField label="Discovery URL" value={issuer + DISCOVERY_PATH} />
            <CopyField label="Authorization URL" value={document.authorization_endpoint} />
            <CopyField label="Token URL" value={document.token_endpoint} />
            <CopyField label="Userinfo URL" value={document.userinfo_endpoint} />
            <CopyField label="JWKS URL" value={document.jwks_uri} />
          </MoreOptions>
        </>
      )}
    </Async>
  );
}
