// The fields of a route of Vault's API, as the node describes them, and their values as a form holds them.

import { encodePath, vault } from "../../api/client";
import { formatDuration, parseDuration } from "../../lib/format";

export type Settings = Record<string, unknown>;

/** What a control holds: a checkbox's state, a picker's entries, or text. */
export type Entry = boolean | string[] | string;

export interface Option {
  value: string;
  label: string;
}

export interface SettingField {
  name: string;
  /** A `secret` is never returned by a read. `names` are picked, and a `list` is typed with one entry per line. */
  kind: "text" | "pem" | "secret" | "flag" | "integer" | "duration" | "list" | "pems" | "names" | "pairs" | "json";
  label?: string;
  description?: string;
  placeholder?: string;
  /** Gives a text several lines. */
  rows?: number;
  isRequired?: boolean;
  /** It has no effect, so it is shown only if a form asks for it. */
  isInformational?: boolean;
  /** A write without it resets it. */
  isResetIfOmitted?: boolean;
  isCreateOnly?: boolean;
  isDeprecated?: boolean;
  defaultValue?: unknown;
  /** Makes a text a choice, or suggests names. */
  options?: readonly Option[];
}

interface Schema {
  type?: string;
  format?: string;
  items?: { format?: string };
  additionalProperties?: unknown;
  description: string;
  default?: unknown;
  enum?: string[];
  deprecated?: boolean;
  "x-conclave-class": string;
  "x-conclave-required"?: boolean;
  "x-conclave-secret"?: boolean;
  "x-conclave-replaced-by"?: string;
  "x-conclave-create-only"?: boolean;
  "x-conclave-reset-if-omitted"?: boolean;
}

interface RouteHelp {
  openapi: {
    paths: Record<
      string,
      { post?: { requestBody?: { content: Record<string, { schema: { properties: Record<string, Schema> } }> } } }
    >;
  };
}

const ACRONYMS =
  /\b(arn|aws|ca|cas|cidr|cn|csr|dn|dns|iam|id|ip|json|jwks|jwt|oid|oidc|ou|pem|pss|san|sts|tls|ttl|uri|url)(s?)\b/g;
const PEM_BLOCK = /[\s\S]*?-----END [^-]+-----\n?|[\s\S]+/g;

export const toOptions = (labels: Record<string, string>): Option[] =>
  Object.entries(labels).map(([value, label]) => ({ value, label }));

export const isPolicyList = (name: string): boolean => /^((token|allowed|disallowed)_)?policies$/.test(name);

/** The fields that a write to `path` takes, without the rejected ones and the deprecated names of others. */
export async function loadFields(path: string, namespace: string, signal: AbortSignal): Promise<SettingField[]> {
  const { openapi } = await vault<RouteHelp>(`${encodePath(path)}?help=1`, { namespace, signal });
  const schemas = Object.values(openapi.paths)[0]?.post?.requestBody?.content["application/json"]?.schema.properties;
  const rows = Object.entries(schemas ?? {});
  if (rows.some(isOutdated)) throw new Error("an older node responded, which does not say what a change would reset");
  return rows
    .filter(([, schema]) => schema["x-conclave-class"] !== "rejected" && !schema["x-conclave-replaced-by"])
    .map(([name, schema]) => ({
      name,
      kind: kindOf(name, schema),
      description: schema.description,
      isRequired: schema["x-conclave-required"],
      isInformational: schema["x-conclave-class"] === "informational",
      isResetIfOmitted: schema["x-conclave-reset-if-omitted"],
      isCreateOnly: schema["x-conclave-create-only"],
      isDeprecated: schema.deprecated,
      defaultValue: schema.default,
      options: schema.enum?.map((value) => ({ value, label: value || "Default" })),
    }));
}

/** Every table with fields that a write resets has one of these rows, which current nodes mark. */
function isOutdated([name, schema]: [string, Schema]): boolean {
  if (["oidc_client_secret", "token_reviewer_jwt"].includes(name)) return !schema["x-conclave-secret"];
  return name === "bound_cidrs" && !schema.deprecated;
}

function kindOf(name: string, schema: Schema): SettingField["kind"] {
  const { type, format, items } = schema;
  if (schema["x-conclave-secret"]) return "secret";
  if (format === "duration" || name.endsWith("_lease_ttl")) return "duration";
  if (type === "boolean") return "flag";
  if (type === "integer") return "integer";
  if (type === "string") return format === "pem" ? "pem" : "text";
  if (type === "array") return isPolicyList(name) ? "names" : items?.format === "pem" ? "pems" : "list";
  return schema.additionalProperties ? "pairs" : "json";
}

/** `token_bound_cidrs` becomes "Token bound CIDRs". */
export function labelOf({ name, label }: SettingField): string {
  const words = name
    .replace("num_uses", "use limit")
    .replaceAll("_", " ")
    .replace(ACRONYMS, (_, word, plural) => word.toUpperCase() + plural);
  return label ?? words.charAt(0).toUpperCase() + words.slice(1);
}

export function isEmpty(value: unknown): boolean {
  return !value || (typeof value === "object" && Object.keys(value).length === 0);
}

/** What a control shows for a stored value. */
export function toEntry(field: SettingField, value: unknown): Entry {
  if (field.kind === "flag") return !!value;
  if (field.kind === "names") return Array.isArray(value) ? value : [];
  if (isEmpty(value) || (field.kind === "duration" && value === "0s")) return "";
  if (field.kind === "duration" && typeof value === "number" && value > 0) return formatDuration(value * 1000, 4);
  if (typeof value !== "object" || value === null) return String(value);
  const lines = Array.isArray(value) ? value : Object.entries(value).map((pair) => pair.join("="));
  const text = lines.join(field.kind === "pems" ? "" : "\n");
  // Lines cannot hold every value, such as one with a line break. JSON can.
  const isExact = field.kind !== "json" && JSON.stringify(parseLines(field, text)) === JSON.stringify(value);
  return isExact ? text : JSON.stringify(value, null, 2);
}

/** The value to send for what a control holds. Throws an error for the user if there is none. */
export function fromEntry(field: SettingField, entry: Entry): unknown {
  if (typeof entry !== "string" || ["secret", "pem"].includes(field.kind)) return entry;
  const text = entry.trim();
  if (field.kind === "text") return text;
  if (field.kind === "integer") {
    if (!/^\d{0,15}$/.test(text)) throw new Error("Enter a whole number.");
    return Number(text);
  }
  if (field.kind === "duration") {
    if (/^(-1|\d*)$/.test(text)) return text || "0";
    const durationMs = parseDuration(text);
    if (durationMs === undefined) throw new Error("Enter a duration such as 30m, 12h or 7d.");
    return `${durationMs / 1000}s`;
  }
  if (field.kind === "json") return text ? parseJson(text) : {};
  if (field.kind === "pairs" ? text.startsWith("{") : /^\[\s*"/.test(text)) return parseJson(text);
  const value = parseLines(field, entry);
  if (!value) throw new Error("Write one key=value on each line.");
  return value;
}

function parseLines({ kind }: SettingField, text: string): string[] | Record<string, string> | undefined {
  if (kind === "pems") return (text.match(PEM_BLOCK) ?? []).filter((block) => block.trim());
  const lines = text.split("\n").flatMap((line) => line.trim() || []);
  if (kind !== "pairs") return lines;
  if (lines.some((line) => line.indexOf("=") < 1)) return undefined;
  return Object.fromEntries(lines.map((line) => line.split(/=(.*)/s, 2).map((part) => part.trim())));
}

function parseJson(text: string): unknown {
  let value: unknown;
  let isRounded = false;
  try {
    value = JSON.parse(text, (_, member) => {
      isRounded ||= Number.isInteger(member) && !Number.isSafeInteger(member);
      return member;
    });
  } catch {
    throw new Error("This is not valid JSON.");
  }
  if (isRounded) throw new Error("A browser rounds numbers this large. Change this setting with the CLI.");
  return value;
}

/** The stored values that a write must repeat so that they stay as they are. */
export function valuesToRepeat(fields: readonly SettingField[], stored: Settings): Settings {
  // An empty value is repeated too if the default may differ: that of a flag can be true.
  const isRepeated = ({ name, isResetIfOmitted, defaultValue }: SettingField) =>
    isResetIfOmitted &&
    (stored[name] ?? null) !== null &&
    (stored[name] === false || !isEmpty(stored[name]) || !isEmpty(defaultValue));
  return Object.fromEntries(fields.filter(isRepeated).map(({ name }) => [name, stored[name]]));
}

/** The operands of `conclave api write`. Credentials and certificates come from files, never from arguments. */
export function toOperands(fields: readonly SettingField[], body: Settings): string[] {
  return Object.entries(body).map(([name, value]) => {
    const kind = fields.find((field) => field.name === name)?.kind;
    if (value && (kind === "secret" || kind === "pem")) return `${name}=@${name}.${kind === "pem" ? "pem" : "txt"}`;
    return typeof value === "string" && !/^@|^-$/.test(value)
      ? `${name}=${value}`
      : `${name}:=${JSON.stringify(value)}`;
  });
}
