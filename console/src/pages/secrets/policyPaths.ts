// The secret paths that the user's policies name. They are ways into directories that are empty or cannot be listed.
// They are only suggestions: the node decides what the user may do there.

import { vault } from "../../api/client";
import { ignoreStatus } from "../../api/errors";
import { type Mount, mountPath } from "../../api/mounts";
import type { Caller } from "../../api/session";

/** The routes of KV v2 that a rule needs for finding, reading or creating a secret. */
const ROUTES = ["data/", "metadata/"];

type Rules = Record<string, { capabilities: string[] }>;

/** The response of `sys/internal/ui/resultant-acl`. Its paths start at the root namespace. */
export interface MergedRules {
  exact_paths?: Rules;
  /** Without their final `*`. */
  glob_paths?: Rules;
  /** The patterns with `+`, as they are written. */
  wildcard_paths?: Rules;
  /** The patterns of the rules whose lists may hide names. */
  filtered_paths?: string[];
}

export interface PolicyPath {
  mount: Mount;
  /** A secret's name, or with `isPrefix` the start of names. */
  name: string;
  isPrefix: boolean;
  /** Whether a rule for it has the capability `create`. */
  mayCreate: boolean;
}

/** The request is not audited. The `default` policy allows it. */
export async function loadMergedRules({ token }: Caller, signal: AbortSignal): Promise<MergedRules> {
  if (!token || token.policies.includes("root")) return {};
  const request = vault<{ data?: MergedRules }>("sys/internal/ui/resultant-acl", {
    namespace: token.namespace,
    signal,
  });
  return (await request.catch(ignoreStatus(403)))?.data ?? {};
}

/** The distinct paths that rules other than denials name in these mounts, in order. `routes` replace those of KV. */
export function policyPaths(rules: MergedRules, mounts: readonly Mount[], routes?: readonly string[]): PolicyPath[] {
  const granting = (group: Rules = {}, suffix = "") =>
    Object.entries(group)
      .filter(([, { capabilities }]) => !capabilities.includes("deny"))
      .map(([path, { capabilities }]) => ({ pattern: path + suffix, capabilities }));
  const grants = [
    ...granting(rules.exact_paths),
    ...granting(rules.glob_paths, "*"),
    ...granting(rules.wildcard_paths),
  ];
  const paths = new Map<string, PolicyPath>();
  for (const mount of mounts) {
    for (const route of routes ?? (mount.kv_version === 2 ? ROUTES : [""])) {
      for (const { pattern, capabilities } of grants) {
        const rest = patternBelow(pattern, mountPath(mount) + route);
        // The literal start of the pattern.
        const name = rest?.replace(/(?<=^|\/)\+(\/.*)?$|\*$/s, "");
        if (!name) continue;
        const isPrefix = name !== rest || name.endsWith("/");
        const key = mountPath(mount) + name + (isPrefix ? "*" : "");
        const mayCreate = capabilities.includes("create") || !!paths.get(key)?.mayCreate;
        paths.set(key, { mount, name, isPrefix, mayCreate });
      }
    }
  }
  return [...paths].sort(([left], [right]) => (left < right ? -1 : 1)).map(([, path]) => path);
}

/** The rest of a pattern whose first segments match a directory. */
function patternBelow(pattern: string, directory: string): string | undefined {
  const [segments, start] = [pattern.split("/"), directory.split("/").slice(0, -1)];
  const isBelow = start.every((segment, index) => segments[index] === segment || segments[index] === "+");
  return isBelow ? segments.slice(start.length).join("/") : undefined;
}
