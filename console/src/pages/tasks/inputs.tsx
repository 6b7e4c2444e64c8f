// The inputs that several tasks have: a name, lists of texts, and access to prefixes.

import { FileLock, Folder, KeyRound, Plus, ScrollText, X } from "lucide";
import type { ComponentChildren } from "preact";
import { useId, useLayoutEffect, useRef } from "preact/hooks";
import { engineTraits, type Mount, mountPath, useMounts } from "../../api/mounts";
import { printedSecret, splitPrinted } from "../../api/names";
import type { Access, Grant, Granted } from "../../api/tasks";
import { Badge, Button, Field, Icon, Input, Select } from "../../components";
import { directoryHref } from "../secrets/paths";
import { useTaskScope } from "./scope";
import { Code } from "./text";

const LEVELS = [
  { value: "read", label: "Read" },
  { value: "write", label: "Read and write" },
] as const;

/** The entries of a list that the user filled in. */
export const filledIn = (texts: readonly string[]): string[] => texts.map((text) => text.trim()).filter(Boolean);

interface TextFieldProps {
  label: string;
  value: string;
  onValue: (value: string) => void;
  hint?: ComponentChildren;
  placeholder?: string;
  required?: boolean;
  disabled?: boolean;
  autofocus?: boolean;
  /** Hides the text, and keeps browsers from saving it as a password. */
  isSecret?: boolean;
}

export function TextField({ label, hint, isSecret, ...input }: TextFieldProps) {
  return (
    <Field label={label} hint={hint}>
      <Input {...input} {...(isSecret && { type: "password", autocomplete: "one-time-code" })} />
    </Field>
  );
}

interface RowsProps<T> {
  legend: string;
  /** What a row is, for the labels of its controls. */
  noun: string;
  hint?: ComponentChildren;
  rows: readonly T[];
  onRows: (rows: T[]) => void;
  blank: T;
  children: (row: T, change: (row: T) => void, name: string) => ComponentChildren;
}

/** A list that the user can extend. It always shows at least one row. */
export function Rows<T>({ legend, noun, hint, onRows, blank, children, ...props }: RowsProps<T>) {
  const rows = props.rows.length > 0 ? props.rows : [blank];
  const [list, count] = [useRef<HTMLFieldSetElement>(null), useRef(rows.length)];
  useLayoutEffect(() => {
    // A removed row takes the focus with it, and a new row is there to be filled in.
    if (count.current !== rows.length)
      [...(list.current?.querySelectorAll(".input-row") ?? [])].at(-1)?.querySelector("input")?.focus();
    count.current = rows.length;
  }, [rows.length]);
  return (
    <fieldset class="field" ref={list}>
      <legend>{legend}</legend>
      {rows.map((row, index) => (
        <div class="input-row">
          {children(row, (changed) => onRows(rows.with(index, changed)), `${noun} ${index + 1}`)}
          <Button
            variant="ghost"
            icon={X}
            label={`Remove ${noun} ${index + 1}`}
            onClick={() => onRows(rows.toSpliced(index, 1))}
          />
        </div>
      ))}
      {hint && <p class="muted">{hint}</p>}
      <div>
        <Button size="small" icon={Plus} onClick={() => onRows([...rows, blank])}>
          Add {noun}
        </Button>
      </div>
    </fieldset>
  );
}

interface TextRowsProps extends Omit<RowsProps<string>, "blank" | "children"> {
  placeholder?: string;
  suggestions?: readonly string[] | undefined;
}

export function TextRows({ placeholder, suggestions = [], ...props }: TextRowsProps) {
  const list = useId();
  return (
    <>
      <Rows {...props} blank="">
        {(text, change, name) => (
          <Input aria-label={name} value={text} onValue={change} placeholder={placeholder} {...{ list }} />
        )}
      </Rows>
      <datalist id={list}>
        {suggestions.map((value) => (
          <option value={value} />
        ))}
      </datalist>
    </>
  );
}

/** A mount's path from a namespace, if it is in that one or below it. */
export function pathWithin(mount: Mount, namespace: string): string | undefined {
  const prefix = namespace && `${namespace}/`;
  return `${mount.namespace}/`.startsWith(prefix) ? mountPath(mount).slice(prefix.length) : undefined;
}

/** The paths of the KV mounts that a task can name: the default one, its namespace's, and then those below that. */
function useKvPaths(): string[] {
  const { namespace } = useTaskScope();
  const rank = (mount: Mount) => (mount.is_default ? -1 : mount.namespace.length);
  return useMounts()
    .filter((mount) => mount.kv_version)
    .sort((left, right) => rank(left) - rank(right))
    .flatMap((mount) => pathWithin(mount, namespace) ?? []);
}

/** The mounts that issue credentials, each with the form of an entry that names one role. */
function useIssuers(): Map<string, string> {
  const { namespace } = useTaskScope();
  const issuers = new Map<string, string>();
  for (const mount of useMounts()) {
    const usual = engineTraits(mount)?.credential_routes[0];
    const path = pathWithin(mount, namespace);
    if (usual && path) issuers.set(path, `${usual.route}/ROLE`);
  }
  return issuers;
}

export function useBlankAccess(level: Access["level"]): Access {
  return { mount: useKvPaths()[0] ?? "", prefix: "", level };
}

/** The rows that name a directory. An empty one never stands for the whole mount. */
export const filledAccess = (rows: readonly Access[]): Access[] =>
  rows.map((row) => ({ ...row, prefix: row.prefix.trim() })).filter(({ prefix }) => prefix);

/** The single secrets among the grants, as entries whose prefix is the name. */
export const secretEntries = (grants: readonly Grant[] = []): Access[] =>
  grants.flatMap((grant) =>
    grant.kind === "secret" ? { mount: grant.mount, prefix: grant.name, level: grant.level } : [],
  );

interface AccessRowsProps {
  rows: readonly Access[];
  onRows: (rows: Access[]) => void;
  isRequired?: boolean;
  /** Each row is one secret instead of a directory. */
  namesSecrets?: boolean;
}

export function AccessRows({ rows, onRows, isRequired, namesSecrets }: AccessRowsProps) {
  const issuers = useIssuers();
  const paths = [...useKvPaths(), ...(namesSecrets ? [] : issuers.keys())];
  const { namespace } = useTaskScope();
  const pathOf = (mount: Mount) => pathWithin(mount, namespace) ?? "";
  const offeredPaths = new Set(paths);
  const offered = useMounts().filter((mount) => offeredPaths.has(pathOf(mount)));
  function withTyped(row: Access, typed: string): Access {
    const printed = splitPrinted(typed, offered);
    return printed ? { ...row, mount: pathOf(printed.mount), prefix: printed.name } : { ...row, prefix: typed };
  }
  const hint = (
    <>
      A directory includes everything below it. <code>/</code> is the whole mount. Writing includes deleting.
    </>
  );
  const texts = namesSecrets
    ? { legend: "Single secrets", noun: "secret" }
    : { legend: "Directories", noun: "directory", hint };
  return (
    <Rows {...texts} rows={rows} onRows={onRows} blank={useBlankAccess("read")}>
      {(row, change, name) => (
        <div class="access-row">
          <Select
            label={`Access to ${name}`}
            options={LEVELS}
            value={row.level}
            onValue={(level) => change({ ...row, level })}
          />
          {paths.length > 0 ? (
            <Select
              label={`Mount of ${name}`}
              options={[...new Set([...paths, row.mount])].map((value) => ({ value, label: value }))}
              value={row.mount}
              onValue={(mount) => change({ ...row, mount })}
            />
          ) : (
            <Input
              aria-label={`Mount of ${name}`}
              placeholder="secret/"
              value={row.mount}
              onValue={(mount) => change({ ...row, mount })}
            />
          )}
          <Input
            aria-label={name}
            placeholder={issuers.get(row.mount) ?? (namesSecrets ? "payments/prod/db" : "payments/prod/")}
            value={row.prefix}
            onValue={(typed) => change(withTyped(row, typed))}
            required={isRequired}
          />
        </div>
      )}
    </Rows>
  );
}

export const accessPath = ({ mount, prefix }: Omit<Access, "level">): string => mount + (prefix === "/" ? "" : prefix);

export function AccessName({ mount, prefix }: Omit<Access, "level">) {
  const { namespace } = useTaskScope();
  return <Code text={printedSecret({ namespace, mount, name: prefix === "/" ? "" : prefix })} />;
}

export const LevelBadge = ({ level }: Pick<Access, "level">) => (
  <Badge tone={level === "write" ? "accent" : "neutral"}>{level === "write" ? "Read and write" : "Read"}</Badge>
);

function describeGrant(grant: Grant) {
  switch (grant.kind) {
    case "secret":
      return {
        icon: KeyRound,
        name: <AccessName mount={grant.mount} prefix={grant.name} />,
        badge: <LevelBadge level={grant.level} />,
      };
    case "use":
      return { icon: FileLock, name: <Code text={grant.path} />, badge: <Badge>Use</Badge> };
    case "policy":
      return { icon: ScrollText, name: <Code text={grant.name} />, badge: <Badge>Policy</Badge> };
    default:
      return { icon: ScrollText, name: grant.kind, badge: <Badge>Role</Badge> };
  }
}

function useGrantedItems({ access, grants = [] }: Granted, hasLinks = false) {
  const { namespace } = useTaskScope();
  const issuers = useIssuers();
  const directories = access.map((item) => {
    const path = <AccessName {...item} />;
    const href = directoryHref(`${namespace && `${namespace}/`}${accessPath(item)}`);
    const name = hasLinks && !issuers.has(item.mount) ? <a href={href}>{path}</a> : path;
    return { icon: Folder, name, badge: <LevelBadge level={item.level} /> };
  });
  return [...directories, ...grants.map(describeGrant)];
}

export function AccessList({ granted, hasLinks }: { granted: Granted; hasLinks?: boolean }) {
  return (
    <ul class="stack tight" aria-label="Granted">
      {useGrantedItems(granted, hasLinks).map(({ icon, name, badge }) => (
        <li class="row access-item">
          <Icon icon={icon} size={14} />
          {name}
          {badge}
        </li>
      ))}
    </ul>
  );
}

/** The first item, for a table's cell. */
export function AccessCell({ granted }: { granted: Granted }) {
  const [first, ...others] = useGrantedItems(granted);
  if (!first) return null;
  return (
    <span class="row">
      <span class="truncate">{first.name}</span>
      <span class="from-640">{first.badge}</span>
      {others.length > 0 && <span class="muted small">+{others.length}</span>}
    </span>
  );
}
