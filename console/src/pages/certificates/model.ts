// What PKI and SSH mounts share: their routes and commands, and what the user may do in one.

import { encodePath, request } from "../../api/client";
import { ignoreStatus } from "../../api/errors";
import type { Mount } from "../../api/mounts";
import type { Caller } from "../../api/session";
import { download } from "../../lib/bytes";
import { type Argument, command, option } from "../../lib/shell";
import { includesCapability, listKeys, ownCapabilities } from "../access/scope";
import { loadMergedRules, policyPaths } from "../secrets/policyPaths";
import { describeSshSerial } from "./target";

export type Engine = "pki" | "ssh";

type MountLocation = Pick<Mount, "kind" | "namespace" | "path">;

/** How many role names in the user's policies are tried, to find out whether they may use or create a role. */
const ROLE_PROBES_MAX = 20;

/** A mount with what the user may do in it. */
export interface OpenMount extends Mount {
  kind: Engine;
  /** `route` is below the mount, and one of those that `openMount` asks about. */
  can: (route: string, capability: string) => boolean;
  canIssue: boolean;
  /** A name or pattern of roles that the user may create, if there is one. */
  creatableRole: string | undefined;
  /** The roles that the user's policies name. */
  namedRoles: string[];
  /** Whether a pattern lets the user issue with other roles too. */
  hasUnnamedRoles: boolean;
  /** It changes when the mount is opened again, after a setup. */
  openedMs: number;
}

/** The name of the mount's revocation list, in its routes and fields. */
export const listRoute = ({ kind }: MountLocation) => (kind === "ssh" ? "krl" : "crl");

export const shownSerial = ({ kind }: MountLocation, serial: string): string =>
  kind === "ssh" ? describeSshSerial(serial) : serial;

/** With a slash, a request would reach another route. */
export const isRoleName = (name: string): boolean => /^[^/]+$/.test(name) && name !== "." && name !== "..";

export const mountName = ({ path }: Pick<Mount, "path">): string => path.replace(/\/$/, "");

/** Asks first what is allowed, so that opening a page leaves no denial in the audit log. */
export async function openMount(caller: Caller, mount: Mount, signal: AbortSignal): Promise<OpenMount> {
  const rules = await loadMergedRules(caller, signal);
  const named = policyPaths(rules, [mount], ["issue/", "sign/", "roles/"]).filter(({ name }) => isRoleName(name));
  const probes = ["*", ...named.slice(0, ROLE_PROBES_MAX).map(({ name, isPrefix }) => name + (isPrefix ? "*" : ""))];
  const routes = [
    ...["inventory", "revoke", "revocation-status", "issuers/", "roles/", "config/acme", "config/cluster"],
    ...[`${listRoute(mount)}/import`, `${listRoute(mount)}/confirm`, "config/ca", "intermediate/set-signed"],
    ...probes.flatMap((name) => [`issue/${name}`, `sign/${name}`, `roles/${name}`]),
  ];
  const paths = routes.map((route) => mount.path + route);
  const capabilities = await ownCapabilities(caller, mount.namespace, paths, signal).catch(ignoreStatus(403));
  const can = (route: string, capability: string) =>
    !capabilities || includesCapability(capabilities.get(mount.path + route), capability);
  const usable = probes.filter((name) => can(`issue/${name}`, "update") || can(`sign/${name}`, "update"));
  const isCut = named.length > ROLE_PROBES_MAX;
  return {
    ...mount,
    kind: mount.kind as Engine,
    can,
    canIssue: usable.length > 0 || isCut,
    creatableRole: probes.find((name) => can(`roles/${name}`, "update")),
    namedRoles: named.filter(({ isPrefix }) => !isPrefix).map(({ name }) => name),
    hasUnnamedRoles: usable.some((name) => name.endsWith("*")),
    openedMs: performance.now(),
  };
}

/** All roles, or without `list` those that the user's policies name. */
export async function loadRoles(mount: OpenMount, signal: AbortSignal) {
  const listed = mount.can("roles/", "list")
    ? await listKeys(`${encodePath(mount.path)}roles`, mount.namespace, signal).catch(ignoreStatus(403))
    : undefined;
  return { names: listed ?? mount.namedRoles, isListed: !!listed };
}

/** Reads a route that returns no JSON. */
export const fetchFile = (mount: MountLocation, route: string, signal?: AbortSignal): Promise<Response> =>
  request(`/v1/${encodePath(mount.path + route)}`, { namespace: mount.namespace, signal });

export async function downloadRoute(mount: MountLocation, route: string, fileName: string): Promise<void> {
  download(fileName, await (await fetchFile(mount, route)).arrayBuffer());
}

/** A name from a certificate as the start of a file's name. */
export const fileStem = (name: string): string => name.replace(/^\W|[^\w.-]/g, "_").slice(0, 100) || "certificate";

/** PEM blocks as the contents of one file. */
export const pemFile = (blocks: readonly string[]): string => blocks.map((block) => `${block.trimEnd()}\n`).join("");

/** `caCommand(mount, "revocation confirm")`. The operands come last, so that they can start with `--`. */
export function caCommand(mount: MountLocation, verb: string, ...parts: Argument[]): string {
  const path = mountName(mount);
  const location = [option("--namespace", mount.namespace), path !== mount.kind && option("--mount", path)];
  return command("conclave", mount.kind, verb.split(" "), location, parts);
}
