// The columns, fields and controls that the tabs of the Identity page share.

import { useEffect, useState } from "preact/hooks";
import { type Column, SafeText } from "../../components";
import { formatDuration } from "../../lib/format";
import { Badges } from "../access/parts";
import type { Option, Settings } from "../access/settings";
import { type Lookup, listOptions } from "../access/suggestions";
import { VALUE_LIFETIME_MS } from "../secrets/reading";
import { CodeBlock } from "../tasks/text";
import { ROUTES } from "./routes";

export const namesIn = (list: unknown): string[] => (list ?? []) as string[];

export const textColumn = (header: string, field: string, width: string): Column<Settings> => ({
  header,
  width,
  from: 640,
  cell: (settings) => <SafeText text={String(settings[field] ?? "")} />,
});

export const durationColumn = (header: string, field: string): Column<Settings> => ({
  header,
  width: "130px",
  from: 640,
  cell: (settings) => formatDuration(Number(settings[field]) * 1000),
});

export const namesColumn = (header: string, field: string): Column<Settings> => ({
  header,
  width: "35%",
  cell: (settings) => <Badges values={namesIn(settings[field])} />,
});

/** A template is edited as one text, and sent as it is. */
export const templateField = (placeholder: string) =>
  ({ name: "template", kind: "text", placeholder, rows: 5 }) as const;

/** The client IDs of clients or token roles, by their names, and the wildcard. */
export async function clientIdOptions(lookup: Lookup, kinds: ("client" | "role")[]): Promise<Option[]> {
  const lists = kinds.map((kind) =>
    listOptions(ROUTES[kind], lookup, (name, { client_id }) => ({
      value: String(client_id),
      label: `${kind} ${name}`,
    })),
  );
  return [{ value: "*", label: "All (*)" }, ...(await Promise.all(lists)).flatMap((options) => options ?? [])];
}

/** State for a credential, which the page forgets after a while. */
export function useCredential(): [string | undefined, (credential: string | undefined) => void] {
  const [credential, setCredential] = useState<string>();
  useEffect(() => {
    const timer = setTimeout(() => setCredential(undefined), VALUE_LIFETIME_MS);
    return () => clearTimeout(timer);
  }, [credential]);
  return [credential, setCredential];
}

/** The claims of a JWT, whose signature it does not verify. */
export function Claims({ token }: { token: string }) {
  const text = claimsOf(token);
  if (!text) return null;
  return (
    <fieldset class="field">
      <legend>Claims</legend>
      <CodeBlock text={text} />
    </fieldset>
  );
}

function claimsOf(token: string): string | undefined {
  try {
    const base64 = (token.split(".")[1] ?? "").replaceAll("-", "+").replaceAll("_", "/");
    const text = new TextDecoder().decode(Uint8Array.from(atob(base64), (byte) => byte.charCodeAt(0)));
    const claims = JSON.parse(text);
    // Formatting must not round a large number.
    return JSON.stringify(claims) === text ? JSON.stringify(claims, null, 2) : text;
  } catch {
    return undefined;
  }
}
