// The namespace that the Access page shows, and what the user may do in it.

import { vault } from "../../api/client";
import { ignoreStatus } from "../../api/errors";
import { type Caller, useSession } from "../../api/session";
import { mapConcurrently } from "../../lib/concurrency";
import { useResource } from "../../lib/hooks";
import { href, type QueryValues, useRoute } from "../../lib/router";
import { type Argument, command, option } from "../../lib/shell";

/** A node accepts 4,096 paths in a request. Half as many leave room for long paths in the body. */
const PATHS_PER_REQUEST = 2048;

/** A name as the last operand of a command. One that starts with a hyphen would be taken for an option. */
export const operand = (name: string): Argument => (name.startsWith("-") ? ["--", name] : name);

export const ownNamespace = (caller: Caller): string => caller.token?.namespace ?? "";

export interface Scope {
  /** The path from the root namespace. Empty for the root namespace. */
  namespace: string;
  /** The URL of a page below `/access` in this namespace. */
  href: (path: string, query?: QueryValues) => string;
  /** A command of the CLI in this namespace. `verb` is such as `policy delete`. */
  command: (verb: string, ...operands: Argument[]) => string;
}

export function useScope(): Scope {
  const chosen = useRoute().query.get("namespace") || undefined;
  const { caller } = useSession();
  const namespace = chosen ?? ownNamespace(caller);
  return {
    namespace,
    href: (path, query) => href(`/access${path}`, { namespace: chosen, ...query }),
    command: (verb, ...operands) => command("conclave", verb.split(" "), option("--namespace", namespace), operands),
  };
}

/** The caller's capabilities on paths in a namespace, by path. The requests are not audited. */
export async function ownCapabilities(caller: Caller, namespace: string, paths: string[], signal?: AbortSignal) {
  // The default policy allows this route only in the token's own namespace, so the paths are made relative to that.
  const own = ownNamespace(caller);
  const prefix = namespace === own ? "" : `${namespace.slice(own ? own.length + 1 : 0)}/`;
  const batches = Array.from({ length: Math.ceil(paths.length / PATHS_PER_REQUEST) }, (_, index) =>
    paths.slice(index * PATHS_PER_REQUEST, (index + 1) * PATHS_PER_REQUEST),
  );
  const entries = await mapConcurrently(batches, async (batch) => {
    const { data } = await vault<{ data: Record<string, string[]> }>("sys/capabilities-self", {
      body: { paths: batch.map((path) => prefix + path) },
      namespace: own,
      signal,
    });
    return batch.map((path): [string, string[]] => [path, data[prefix + path] ?? []]);
  });
  return new Map(entries.flat());
}

export const includesCapability = (capabilities: string[] | undefined, capability: string): boolean =>
  !!capabilities?.some((granted) => granted === capability || granted === "root");

/**
 * Asks the node what the user may do on these paths, so that a page offers only that. `undefined` while it loads. If the
 * node does not tell, everything is offered, and the node decides on each request.
 */
export function useCapabilities(paths: string[]): ((path: string, capability: string) => boolean) | undefined {
  const { caller } = useSession();
  const { namespace } = useScope();
  const { data, isLoading } = useResource(
    (signal) => ownCapabilities(caller, namespace, paths, signal).catch(ignoreStatus(403)),
    [namespace, paths],
    { keepPrevious: true },
  );
  // A page whose paths change, for example with a new mount, stays in place until the new capabilities arrive.
  if (isLoading && !data) return undefined;
  return (path, capability) => !data || includesCapability(data.get(path), capability);
}

/** The keys of a LIST request. Vault's API responds to an empty list with 404. */
export async function listKeys(path: string, namespace: string, signal: AbortSignal): Promise<string[]> {
  const response = await vault<{ data: { keys: string[] } }>(`${path}?list=true`, { namespace, signal }).catch(
    ignoreStatus(404),
  );
  return response?.data.keys ?? [];
}
