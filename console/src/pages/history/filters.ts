// The History page's filters as the URL holds them, and their forms for the API and the CLI.

import type { HistoryQuery } from "../../api/history";
import { printedSecret } from "../../api/names";
import { command, option } from "../../lib/shell";
import { parseTimeMs } from "../audit/filters";
import { mountOptions } from "../secrets/paths";

const NAMES = ["change", "since", "namespace", "mount", "secret", "prefix", "kind", "name"] as const;

/** `kind` or `name` selects configuration. Otherwise `mount` selects secrets. */
export type Filters = Partial<Record<(typeof NAMES)[number], string>>;

/** The value of `kind` for all configuration. */
export const ANY_KIND = "configuration";

export const readFilters = (query: URLSearchParams): Filters =>
  Object.fromEntries(NAMES.flatMap((name) => (query.get(name) ? [[name, query.get(name)]] : [])));

/** The objects that the filters select. An undo takes the same form. */
export function toSelection(filters: Filters): Pick<HistoryQuery, "secrets" | "configuration"> {
  const { namespace = "", mount, secret, prefix, kind, name } = filters;
  if (kind || name) return { configuration: { namespace, mount, name, kind: kind === ANY_KIND ? undefined : kind } };
  return mount ? { secrets: { location: { namespace, mount }, name: secret, prefix } } : {};
}

export function toQuery(filters: Filters): HistoryQuery {
  const { change, since } = filters;
  return { ...toSelection(filters), change, since_ms: since ? parseTimeMs(since, Date.now()) : undefined };
}

/** Such as `policy web` or `prod/`. `undefined` if the filters select everything. */
export function describeSelection(filters: Filters): string | undefined {
  const { namespace = "", mount = "", secret, prefix = "", kind, name } = filters;
  const { secrets, configuration } = toSelection(filters);
  if (secrets) return printedSecret({ namespace, mount, name: secret ?? prefix }) || mount;
  if (!configuration) return undefined;
  const words = [
    name && kind === ANY_KIND ? undefined : kind,
    name,
    mount && `at ${mount}`,
    namespace && `in ${namespace}`,
  ];
  return words.filter(Boolean).join(" ");
}

/** The options of `conclave history` and `conclave undo` for the same objects. */
export function selectionOptions(filters: Filters) {
  const { namespace = "", mount = "", secret, prefix, kind = ANY_KIND, name } = filters;
  const { secrets, configuration } = toSelection(filters);
  if (configuration) {
    const location = [option("--namespace", namespace), option("--mount", mount.replace(/\/$/, ""))];
    return [option("--kind", kind.replace(" ", "-")), option("--name", name), location];
  }
  const objects = prefix ? option("--prefix", prefix) : ["--kind", "secret", option("--name", secret)];
  return secrets && [objects, mountOptions({ namespace, mount })];
}

export function historyCommand(filters: Filters): string {
  if (filters.change) return command("conclave", "history", "show", filters.change);
  return command("conclave", "history", selectionOptions(filters), option("--since", filters.since));
}
