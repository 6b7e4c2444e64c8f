import { mountPath } from "../../api/mounts";
import type { Breadcrumb } from "../../components";
import { href } from "../../lib/router";
import { directoryHref, type SecretsLocation, splitName } from "./paths";

/** The links to the mount and the directories above a secret or directory. */
export function breadcrumbs({ mount, ref }: SecretsLocation): Breadcrumb[] {
  const links = [{ label: "Secrets", href: href("/secrets") }];
  if (!ref.name) return links;
  let path = "";
  for (const part of [mountPath(mount), ...(splitName(ref.name)[0].match(/[^/]*\//g) ?? [])]) {
    path += part;
    links.push({ label: part.slice(0, -1) || "(empty)", href: directoryHref(path) });
  }
  return links;
}
