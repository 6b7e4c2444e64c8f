// Recognizes the address of the authorization page. It is Vault's, so that migrated applications need no change.

import { decodePath } from "../../lib/router";

export interface AuthorizeTarget {
  /** Empty: the root namespace. */
  namespace: string;
  provider: string;
}

const AUTHORIZE_PATH = /^\/ui\/vault\/(?:(.+)\/)?identity\/oidc\/provider\/([^/]+)\/authorize\/?$/;

export function authorizeTargetOf(url: URL): AuthorizeTarget | undefined {
  const [, namespaceInPath, provider] = AUTHORIZE_PATH.exec(url.pathname) ?? [];
  if (!provider) return undefined;
  const namespace = namespaceInPath ? decodePath(namespaceInPath) : (url.searchParams.get("namespace") ?? "");
  return { namespace: namespace.replace(/^\/+|\/+$/g, "").replace(/^root$/, ""), provider: decodePath(provider) };
}
