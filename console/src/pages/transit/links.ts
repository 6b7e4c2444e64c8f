// The URLs of transit mounts and keys. Other pages link to them, so this file imports no page.

import { isTransit, type Mount, mountPath } from "../../api/mounts";
import { href, type QueryValues } from "../../lib/router";
import { withoutKeyId } from "../audit/entry";

type MountLocation = Pick<Mount, "namespace" | "path">;

const mountQuery = ({ namespace, path }: MountLocation) => ({ namespace, mount: path });

export const mountHref = (mount: MountLocation, query?: QueryValues): string =>
  href("/transit", { ...mountQuery(mount), ...query });

export const keyHref = (mount: Mount, name: string, query?: QueryValues): string =>
  href("/transit/key", { ...mountQuery(mount), name, ...query });

/**
 * The URL of the key or mount that a full path names, if it is in a transit mount. A policy writes a key as
 * `transit/keys/NAME`, and the audit log as `transit/NAME/ID`.
 */
export function transitHref(path: string, known: readonly Mount[]): string | undefined {
  const mount = known.find((candidate) => isTransit(candidate) && `${path}/`.startsWith(mountPath(candidate)));
  if (!mount) return undefined;
  const rest = path.slice(mountPath(mount).length);
  const name = /^keys\/([^/]+)$/.exec(withoutKeyId(rest))?.[1] ?? rest.split("/")[0];
  return name ? keyHref(mount, name) : mountHref(mount);
}
