// Translates the URLs of Vault's UI, so that links in existing runbooks still work after a migration.

import { authorizeTargetOf } from "../pages/authorize/path";
import { BASE, decodePath, href } from "./router";

/** What a link asks of the login form. */
export interface LoginHint {
  namespace?: string | undefined;
  /** An auth method's type or path. */
  method?: string | undefined;
}

const PLAIN_PAGES = new Map([
  ["access", "/access/auth"],
  ["access/identity/entities", "/people"],
  ["access/identity/groups", "/access/groups"],
  ["access/leases", "/access/tokens"],
  ["access/namespaces", "/access/namespaces"],
  ["access/oidc", "/identity/clients"],
  ["access/oidc/assignments", "/identity/assignments"],
  ["access/oidc/keys", "/identity/keys"],
  ["access/oidc/providers", "/identity/providers"],
  ["access/oidc/scopes", "/identity/scopes"],
  ["policies", "/access/policies"],
  ["settings/auth", "/access/auth"],
  ["settings/mount-secret-backend", "/access/mounts"],
  ["storage", "/cluster"],
  ["tools/wrap", "/share/new"],
  ["unseal", "/unseal"],
]);

export const trimSlashes = (path: string): string => path.trim().replace(/^\/+|\/+$/g, "");

const isVaultLink = (url: URL) => `${url.pathname}/`.startsWith(`${BASE}/vault/`);

/** Other pages use `namespace` as a filter, which says nothing about where the user logs in. */
export function loginHintOf(url: URL): LoginHint {
  const target = authorizeTargetOf(url);
  if (target) return { namespace: target.namespace };
  if (!isVaultLink(url) && ![`${BASE}/`, `${BASE}/overview`].includes(url.pathname)) return {};
  const [namespace, method] = ["namespace", "with"].map((name) => trimSlashes(url.searchParams.get(name) ?? ""));
  return { namespace: namespace === "root" ? "" : namespace || undefined, method: method || undefined };
}

/** The console's URL for one of Vault's UI. A page without an equivalent leads to the start page. */
export function translateVaultLink(url: URL): string | undefined {
  if (!isVaultLink(url) || authorizeTargetOf(url)) return undefined;
  const segments = url.pathname.split("/").slice(3).filter(Boolean).map(decodePath);
  const [page, first, second] = segments;
  const { namespace } = loginHintOf(url);
  const target = url.searchParams.get("redirect_to");
  if (page === "auth" && target?.startsWith("/vault/")) {
    const next = new URL(BASE + target, url);
    if (namespace && !next.searchParams.has("namespace")) next.searchParams.set("namespace", namespace);
    return translateVaultLink(next) ?? href("/");
  }
  if (page === "secrets" || page === "secrets-engines") {
    return first ? secretUrl(namespace, first, segments.slice(2), url.searchParams.get("version")) : href("/secrets");
  }
  if (page === "policy" && second) return href("/access/policies", { namespace, name: second });
  const startsWith = (start: string) => `${segments.join("/")}/`.startsWith(`${start}/`);
  const [start, path = "/"] = [...PLAIN_PAGES].findLast(([start]) => startsWith(start)) ?? [];
  const mount = start === "access" && first && `auth/${first}/`;
  return href(path, { namespace: /^\/(access|identity)/.test(path) && namespace, mount });
}

/** `route` is such as `show/a/b` for KV v1, and `kv/NAME/details` or `kv/list/a` for KV v2, whose NAME is one segment. */
function secretUrl(namespace: string | undefined, mount: string, route: string[], version: string | null): string {
  const [view, ...rest] = route;
  let [names, isDirectory]: [string[], boolean] = [[], true];
  if (view === "show" || view === "edit") [names, isDirectory] = [rest, rest.length === 0];
  else if (view === "list" || view === "create") names = rest;
  else if (view === "kv" && rest[0] === "list") names = rest.slice(1);
  else if (view === "kv" && rest[0] && !["create", "configuration"].includes(rest[0])) {
    [names, isDirectory] = [[rest[0]], rest[1] === "directory"];
  }
  const segments = [namespace ?? "", mount, ...names].flatMap((part) => part.split("/")).filter(Boolean);
  // A browser would resolve these, and so leave the Secrets page.
  if (segments.includes("..") || segments.includes(".")) return href("/secrets");
  const path = `/secrets/${segments.map(encodeURIComponent).join("/")}`;
  return isDirectory ? href(`${path}/`) : href(path, { version });
}
