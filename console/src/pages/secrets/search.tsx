// The search of all mounts, which the Secrets page and the command palette share.

import { type SecretMatch, searchSecrets } from "../../api/secrets";
import { SafeText } from "../../components";
import { useDebounced, useResource } from "../../lib/hooks";
import { splitInvisible } from "../../lib/invisible";
import { splitName } from "./paths";

/** Each search is audited. This skips a repeating key and bursts of typing, and still feels immediate. */
const TYPING_PAUSE_MS = 50;

/** Searches as the user types. The previous matches stay until the next arrive. */
export function useSecretSearch(typed: string, limit: number) {
  const query = useDebounced(typed.trim(), TYPING_PAUSE_MS);
  const results = useResource(
    async (signal) => (query ? searchSecrets(query, limit, signal) : undefined),
    [query, limit],
    { keepPrevious: true },
  );
  return { ...results, isLoading: results.isLoading || query !== typed.trim() };
}

/** A path with its directory dimmed and the matched characters marked. */
export function MatchedPath({ match: { path, ranges } }: { match: SecretMatch }) {
  const characters = [...path];
  const baseStart = [...splitName(path)[0]].length;
  const cuts = [...new Set([0, baseStart, ...ranges.flat(), characters.length])].sort((left, right) => left - right);
  return (
    <span class="matched-path">
      {cuts.slice(0, -1).map((start, index) => {
        const part = characters.slice(start, cuts[index + 1]).join("");
        // A space at the edge of a part is not at the edge of the path.
        const text = splitInvisible(path).length > 1 ? <SafeText text={part} /> : <bdi>{part}</bdi>;
        if (ranges.some(([from, to]) => from <= start && start < to)) return <mark>{text}</mark>;
        return <span class={start < baseStart ? "muted" : "medium"}>{text}</span>;
      })}
    </span>
  );
}
