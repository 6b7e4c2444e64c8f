// Sets up an SSH CA as `conclave ssh setup` does. Each step is skipped if it is done, so the form can be sent again.

import { ignoreStatus } from "../../api/errors";
import { loadMounts } from "../../api/mounts";
import { useSession } from "../../api/session";
import { toast } from "../../components";
import { navigate } from "../../lib/router";
import { option } from "../../lib/shell";
import { trimSlashes } from "../../lib/vaultLinks";
import { creationRoute } from "../access/requests";
import { readSettings, SettingsDialog, writeSettings } from "../access/SettingsDialog";
import { includesCapability, ownCapabilities, useScope } from "../access/scope";
import type { Settings } from "../access/settings";
import { caHref } from "./links";
import { caCommand, fetchFile } from "./model";

const USER_TTL_S = 8 * 3600;
const HOST_TTL_S = 30 * 86_400;

/** A role separates names by commas, so a line with commas is several names. */
const listOf = (lines: unknown) =>
  ((lines ?? []) as string[]).flatMap((line) => line.split(",")).flatMap((name) => name.trim() || []);

const hasTemplate = (names: string[]) => names.some((name) => name.includes("{{"));

/** The roles by name, in the form in which a read returns them. */
function describeRoles(form: Settings): [name: string, settings: Settings][] {
  const [users, domains] = [listOf(form.users), listOf(form.domains)];
  const lifetime = (ttl: number) => ({ key_type: "ca", ttl, max_ttl: ttl });
  const user = {
    ...lifetime(USER_TTL_S),
    allow_user_certificates: true,
    allowed_users: users.join(","),
    allowed_users_template: hasTemplate(users),
    default_user: users[0] === "*" ? "" : users[0],
    default_user_template: hasTemplate(users.slice(0, 1)),
    default_extensions: { "permit-pty": "" },
  };
  const host = {
    ...lifetime(HOST_TTL_S),
    allow_host_certificates: true,
    allowed_domains: domains.join(","),
    allowed_domains_template: hasTemplate(domains),
    allow_bare_domains: true,
    allow_subdomains: true,
  };
  return Object.entries({ ...(users.length > 0 && { user }), ...(domains.length > 0 && { host }) });
}

export function SshSetupDialog({ path: initialPath, onDone }: { path: string; onDone: () => void }) {
  const { caller } = useSession();
  const { namespace } = useScope();
  const mountOf = (form: Settings) => ({ kind: "ssh", namespace, path: `${trimSlashes(String(form.path))}/` });

  /** Finds the writes that are needed, and rejects before the first one if another would fail. */
  async function plan(form: Settings): Promise<[path: string, body: Settings][]> {
    const [mount, roles] = [mountOf(form), describeRoles(form)];
    if (roles.length === 0) throw new Error("enter at least one user name or domain");
    const existing = (await loadMounts()).find((other) => other.namespace === namespace && other.path === mount.path);
    if (existing && existing.kind !== "ssh") throw new Error(`${mount.path} is a mount of the type ${existing.kind}`);
    const hasCa = existing && (await fetchFile(mount, "public_key").catch(ignoreStatus(404)));
    const writes: [string, Settings][] = [];
    if (!existing) writes.push([creationRoute("mounts", mount.path.slice(0, -1)), { type: "ssh" }]);
    if (!hasCa) writes.push([`${mount.path}config/ca`, { key_type: "ed25519" }]);
    for (const [name, settings] of roles) {
      const route = `${mount.path}roles/${name}`;
      const stored = existing && (await readSettings(route, namespace));
      if (!stored) writes.push([route, settings]);
      else if (Object.keys(settings).some((key) => JSON.stringify(stored[key]) !== JSON.stringify(settings[key]))) {
        throw new Error(
          `nothing was changed, because the role ${name} exists with other settings. Edit it under Roles`,
        );
      }
    }
    const paths = writes.map(([path]) => path);
    const capabilities = paths.length > 0 && (await ownCapabilities(caller, namespace, paths).catch(ignoreStatus(403)));
    const missing = paths.filter((path) => capabilities && !includesCapability(capabilities.get(path), "update"));
    if (missing.length > 0) throw new Error(`nothing was changed, because you lack update on ${missing.join(", ")}`);
    return writes;
  }
  async function save(form: Settings) {
    const writes = await plan(form);
    for (const [path, body] of writes) await writeSettings(path, { body, namespace });
    await loadMounts();
    toast(writes.length > 0 ? "The SSH CA is set up." : "Everything was already set up this way.");
    onDone();
    navigate(caHref(mountOf(form), { tab: "issuers" }), { replace: true });
  }
  function cli(form: Settings) {
    const each = (flag: string, value: unknown) => listOf(value).map((name) => option(flag, name));
    const roles = [each("--user", form.users), each("--domain", form.domains)].filter(({ length }) => length > 0);
    return (roles.length > 0 ? roles : [[]]).map((options) => caCommand(mountOf(form), "setup", options)).join("\n");
  }
  return (
    <SettingsDialog
      title="Set up an SSH CA"
      description="It creates what is missing of the mount, an Ed25519 CA key and the roles. It never replaces a CA."
      submitLabel="Set up"
      path="sys/mounts/*"
      initial={{ path: initialPath }}
      common={[
        {
          name: "users",
          kind: "list",
          label: "User names",
          description:
            "The role `user` certifies these accounts for 8 hours; the first is its default. With `{{identity.entity.name}}`, each person gets their own name.",
        },
        {
          name: "domains",
          kind: "list",
          label: "Host domains",
          description: "Optional. The role `host` certifies the hosts in these domains for 30 days.",
        },
        { name: "path", kind: "text", label: "Mount", isRequired: true },
      ]}
      hasOwnFields
      cli={cli}
      save={save}
    />
  );
}
