// What differs between two states of a policy, role, group, person, mount or namespace.

import { useMemo } from "preact/hooks";
import type { ObjectDifference } from "../../api/history";
import { SafeText } from "../../components";
import { encodeText } from "../../lib/bytes";
import { formatNumber } from "../../lib/format";
import { DiffView } from "../secrets/DiffView";

const MEMBERS_SHOWN_MAX = 100;

/** The fields of an object that history does not have, because they can contain a secret. */
const WITHHELD = "withheld_fields";

const isEmpty = (value: unknown) => !value || (typeof value === "object" && Object.keys(value).length === 0);
const isDocument = (value: unknown): value is string => typeof value === "string" && value.includes("\n");
const show = (value: unknown) => (typeof value === "string" && value !== "" ? value : JSON.stringify(value));

type Line = [kind: "added" | "removed" | "same", field: string, text: string];

/** The changed fields: one line for each old and new value, except for documents such as a policy's text. */
function compare({ before, after, members = {}, secret_fields = [] }: ObjectDifference) {
  const [lines, documents] = [[] as Line[], [] as [string, Uint8Array | undefined, Uint8Array][]];
  for (const field of new Set(Object.keys({ ...before, ...after }))) {
    const [old, current] = [before?.[field], after?.[field]];
    if (field === WITHHELD || JSON.stringify(old) === JSON.stringify(current)) continue;
    // A new or deleted object has many settings that were never set.
    if ((!before || !after) && isEmpty(old ?? current)) continue;
    if (field === "policy" || isDocument(old) || isDocument(current)) {
      documents.push([field, old ? encodeText(show(old)) : undefined, encodeText(current ? show(current) : "")]);
      continue;
    }
    if (old !== undefined) lines.push(["removed", field, show(old)]);
    if (current !== undefined) lines.push(["added", field, show(current)]);
  }
  for (const [field, changes] of Object.entries(members)) {
    for (const kind of ["removed", "added"] as const) {
      const names = Object.entries(changes[kind]).map(([id, name]) => name || id);
      const rest = names.splice(MEMBERS_SHOWN_MAX).length;
      if (names.length > 0)
        lines.push([kind, field, names.join(", ") + (rest ? ` and ${formatNumber(rest)} more` : "")]);
    }
  }
  for (const field of secret_fields)
    lines.push(["same", field, `${!before ? "Set" : after ? "Changed" : "Removed"}. History has no secret values`]);
  const withheld = [before, after].flatMap((fields) => (fields?.[WITHHELD] as string[] | undefined) ?? []);
  for (const field of new Set(withheld)) lines.push(["same", field, "Not recorded"]);
  return { lines, documents };
}

export function Difference({ difference }: { difference: ObjectDifference }) {
  const { lines, documents } = useMemo(() => compare(difference), [difference]);
  if (difference.is_incomplete)
    return <p class="muted small">Its contents were too large or unreadable, so history lacks them.</p>;
  return (
    <>
      {lines.length > 0 && (
        <ul class="diff field-diff mono" aria-label="Changed fields">
          {lines.map(([kind, field, text]) => (
            <li class={kind}>
              <span class="diff-sign" aria-hidden="true">
                {{ added: "+", removed: "−", same: "" }[kind]}
              </span>
              {kind !== "same" && <span class="visually-hidden">{kind} </span>}
              <span class="diff-key">
                <SafeText text={field} />
              </span>
              <span class="grow">
                <SafeText text={text} />
              </span>
            </li>
          ))}
        </ul>
      )}
      {documents.map(([field, before, after]) => (
        <>
          {field !== "policy" && <code class="muted">{field}</code>}
          <DiffView before={before} after={after} />
        </>
      ))}
    </>
  );
}
