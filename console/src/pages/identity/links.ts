// The URLs of OIDC clients and signing keys. Other pages link to them, so this file imports no page.

import type { Mount } from "../../api/mounts";
import { href } from "../../lib/router";

/** The URL of the client or key that a full path names. The audit log writes a key as `identity/NAME/ID`. */
export function identityHref(path: string, known: readonly Mount[]): string | undefined {
  for (const namespace of new Set(["", ...known.map((mount) => mount.namespace)])) {
    const start = namespace ? `${namespace}/identity/` : "identity/";
    if (!path.startsWith(start)) continue;
    const [, client, key] =
      /^(?:oidc\/client\/([^/]+)|([^/]+)(?:\/[0-9a-f]{16})?)$/.exec(path.slice(start.length)) ?? [];
    if (client) return href("/identity/clients", { namespace, client });
    return href("/identity/keys", { namespace, key });
  }
  return undefined;
}
