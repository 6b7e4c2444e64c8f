// The search field, and the tree of all mounts or the editor of one directory.

import { Columns3, FileUp, FolderOpen, KeyRound, Lock, Plus, SearchX } from "lucide";
import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";
import { type Mount, mountPath } from "../../api/mounts";
import { getPermissions, listDirectory, type SecretRef } from "../../api/secrets";
import { useSession } from "../../api/session";
import {
  Async,
  Button,
  Card,
  type CliExample,
  EmptyState,
  Icon,
  Kbd,
  Page,
  SafeText,
  SearchInput,
  Spinner,
  Table,
} from "../../components";
import { plural } from "../../lib/format";
import { useDebounced, useResource, useShortcut } from "../../lib/hooks";
import { followLink, setQuery, useRoute } from "../../lib/router";
import { command, option } from "../../lib/shell";
import { looksLikeCredential } from "../audit/filters";
import { DirectoryEditor } from "../directory/DirectoryEditor";
import { useDirectoryDraft } from "../directory/draft";
import { HistoryButton, secretsHistoryHref } from "../history/links";
import { breadcrumbs } from "./breadcrumbs";
import { EditorDialog, interruptedTarget } from "./EditorDialog";
import { EnvImportDialog } from "./EnvImportDialog";
import { PathLinks } from "./PathLinks";
import {
  mountOptions,
  pathHref,
  refIn,
  type SecretsLocation,
  secretCommand,
  secretHref,
  secretPath,
  splitName,
  stagesHref,
} from "./paths";
import { loadMergedRules, type PolicyPath, policyPaths } from "./policyPaths";
import { SplitBanner } from "./SplitBanner";
import { MatchedPath, unlistedPaths, useSecretSearch } from "./search";
import { ActiveVersion, TreeView } from "./TreeView";
import { type Directory, directoryPath } from "./tree";

const MATCHES_MAX = 200;
/** The limits of the search for a directory in which the user may create secrets. Only the listings are audited. */
const PROBES_MAX = 24;
const LISTINGS_MAX = 3;

/** Without `location`, it shows all `mounts`. */
export function BrowsePage({ location, mounts }: { location: SecretsLocation | undefined; mounts: readonly Mount[] }) {
  const roots: Directory[] = location
    ? [{ mount: location.mount, name: location.ref.name }]
    : mounts.map((mount) => ({ mount, name: "" }));
  const draft = useDirectoryDraft(location && roots[0]);
  // Creating a secret in the dialog leaves the page.
  const isEditing = !!draft?.changes.length;
  const [typed, setTyped] = useQueryText("q");
  const search = useSecretSearch(typed, MATCHES_MAX);
  const isSearching = typed.trim() !== "";
  const [dialog, setDialog] = useState<"create" | "import" | undefined>(() => interruptedTarget() && "create");
  const [resumed] = useState(interruptedTarget);
  const [importCount, setImportCount] = useState(0);
  const { caller } = useSession();
  const entrances = useResource(
    async (signal) => {
      const named = policyPaths(await loadMergedRules(caller, signal), mounts).filter((path) => isBelow(path, roots));
      return { named, writable: await findWritable(roots, named, signal) };
    },
    [roots.map(({ mount }) => mount.accessor)],
  );
  const { named = [], writable } = entrances.data ?? {};
  const unlisted = unlistedPaths(typed, search.data?.matches, location?.mount);
  const newSecret = writable ?? resumed;
  const [input, results] = [useRef<HTMLInputElement>(null), useRef<HTMLDivElement>(null)];
  useShortcut("/", () => input.current?.select());
  useShortcut("n", writable && !isEditing ? () => setDialog("create") : undefined);

  function onSearchKey(event: KeyboardEvent) {
    if (event.key === "Enter" && isSearching && !search.isLoading) {
      const best = search.data?.matches[0];
      if (best) followLink(secretHref(best));
      else if (unlisted[0]) followLink(pathHref(unlisted[0]));
    }
    if (event.key !== "ArrowDown") return;
    event.preventDefault();
    results.current?.querySelector<HTMLElement>(".row-target")?.focus();
  }
  const actions = (
    <>
      {location && <HistoryButton href={secretsHistoryHref(location.ref, true)} />}
      {mounts.length > 0 && (
        <Button icon={Columns3} href={stagesHref([], { from: location && secretPath(location.ref) })}>
          Compare stages
        </Button>
      )}
      {writable && (
        <>
          {!location && (
            <Button icon={FileUp} onClick={() => setDialog("import")}>
              Import a file
            </Button>
          )}
          <Button variant="primary" icon={Plus} disabled={isEditing} onClick={() => setDialog("create")}>
            New secret
          </Button>
        </>
      )}
    </>
  );
  const listed = roots[0] && refIn(roots[0].mount, roots[0].name);
  const empty = (
    <EmptyState icon={FolderOpen} title="No secrets here">
      {writable
        ? "Create the first one, or start from a .env, JSON or YAML file."
        : "There are none, or your policies hide them from listings."}
    </EmptyState>
  );
  const close = () => setDialog(undefined);
  return (
    <Page
      title={
        location ? (splitName(location.ref.name)[1] || mountPath(location.mount)).slice(0, -1) || "(empty)" : "Secrets"
      }
      breadcrumbs={location && breadcrumbs(location)}
      description={location ? undefined : "Everything that you may list, in all mounts and namespaces."}
      cli={listed && cliExamples(listed)}
      actions={actions}
    >
      <SplitBanner />
      {mounts.length > 0 && (
        <SearchInput
          ref={input}
          label="Search all secrets"
          class="large"
          value={typed}
          onValue={setTyped}
          onKeyDown={onSearchKey}
        >
          {isSearching && search.isLoading ? <Spinner /> : <Kbd>/</Kbd>}
        </SearchInput>
      )}
      <div ref={results}>
        {isSearching ? (
          <Matches search={search} typed={typed.trim()} />
        ) : draft ? (
          <DirectoryEditor draft={draft} empty={empty} />
        ) : (
          <Card flush>
            {mounts.length === 0 ? (
              <EmptyState icon={Lock} title="You have no access to any secrets">
                Your policies name no KV mount. An administrator can change them.
              </EmptyState>
            ) : (
              <TreeView key={importCount} roots={roots} empty={empty} />
            )}
          </Card>
        )}
      </div>
      {isSearching ? (
        <PathLinks title="Open this path" paths={unlisted} />
      ) : (
        <PathLinks title="Paths in your policies" paths={linkedPaths(named, roots)} />
      )}
      {newSecret && dialog === "create" && <EditorDialog target={newSecret} onClose={close} />}
      {writable && dialog === "import" && (
        <EnvImportDialog start={writable} onImported={() => setImportCount(importCount + 1)} onClose={close} />
      )}
    </Page>
  );
}

function cliExamples(directory: SecretRef): CliExample[] {
  const list = { label: "List the secrets", command: secretCommand("list", directory, { options: ["--tree"] }) };
  if (!directory.name) return [list];
  const prefix = [mountOptions(directory), option("--prefix", directory.name)];
  return [
    list,
    { label: "Edit them", command: secretCommand("edit", directory) },
    { label: "Upload a file", command: command("conclave", "import", "env", ".env", prefix) },
    { label: "Download them as variables", command: command("conclave", "export", prefix) },
    { label: "Move them", command: secretCommand("move", directory, { operands: ["NEW/"] }) },
    { label: "Delete them", command: command("conclave", "delete", prefix, "--soft") },
  ];
}

/** Text that is kept in the URL. Browsers limit how often a page may change that, so it follows after a pause. */
function useQueryText(name: string): [string, (text: string) => void] {
  const inUrl = useRoute().query.get(name) ?? "";
  const [text, setText] = useState(inUrl);
  const settled = useDebounced(text, 150);
  useLayoutEffect(() => {
    if (inUrl !== settled) setText(inUrl);
  }, [inUrl]);
  useEffect(() => {
    if (inUrl !== settled && !looksLikeCredential(settled)) setQuery({ [name]: settled });
  }, [settled]);
  return [text, setText];
}

function isBelow({ mount, name }: PolicyPath, roots: readonly Directory[]): boolean {
  return roots.some(
    (root) => root.mount.accessor === mount.accessor && name.startsWith(root.name) && name !== root.name,
  );
}

/** A prefix such as `team/app-` links to its directory, unless that is already shown. */
function linkedPaths(named: readonly PolicyPath[], roots: readonly Directory[]): string[] {
  const paths = named.map(
    ({ mount, name, isPrefix }) => mountPath(mount) + (isPrefix ? name.replace(/[^/]+$/, "") : name),
  );
  return [...new Set(paths)].filter((path) => !roots.some((root) => directoryPath(root) === path));
}

/**
 * Where the user may create a secret: in one of the roots, at a prefix that their policies name, or otherwise in one of the
 * first few directories below the roots.
 */
async function findWritable(roots: readonly Directory[], named: readonly PolicyPath[], signal: AbortSignal) {
  const mayCreate = async ({ mount, name }: Directory) =>
    (await getPermissions(refIn(mount, `${name}new-secret`), signal)).has("create");
  const prefixes = named.filter((path) => path.isPrefix && path.mayCreate);
  for (const start of [...roots.slice(0, PROBES_MAX), ...prefixes.slice(0, PROBES_MAX)]) {
    if (await mayCreate(start)) return start;
  }
  const candidates = [...roots];
  let listed = 0;
  for (const [index, directory] of candidates.entries()) {
    if (index === PROBES_MAX) break;
    if (index >= roots.length && (await mayCreate(directory))) return directory;
    while (index === candidates.length - 1 && listed < LISTINGS_MAX) {
      const parent = candidates[listed++];
      if (!parent) break;
      const page = await listDirectory(refIn(parent.mount, parent.name), "", 100, signal);
      candidates.push(...page.directories.map((name) => ({ mount: parent.mount, name })));
    }
  }
  return undefined;
}

function Matches({ search, typed }: { search: ReturnType<typeof useSecretSearch>; typed: string }) {
  const { matches = [], has_more } = search.data ?? {};
  const count = has_more
    ? `The best ${matches.length} matches. Type more to narrow them.`
    : plural(matches.length, "match", "matches");
  return (
    <Card flush footer={matches.length > 0 && <span role="status">{count}</span>}>
      <Async resource={search}>
        {() => (
          <Table
            label="Matches"
            rows={matches}
            rowKey={(match) => match.path}
            rowHref={(match) => secretHref(match)}
            windowed
            empty={
              <EmptyState icon={SearchX} title="No secret matches">
                No path, tag or description that you may see matches “<SafeText text={typed} />
                ”.
              </EmptyState>
            }
            columns={[
              {
                header: "Path",
                cell: (match) => (
                  <span class="row tree-secret">
                    <Icon icon={KeyRound} size={15} />
                    <span class="truncate">
                      <MatchedPath match={match} />
                    </span>
                  </span>
                ),
              },
              {
                header: "Version",
                width: "120px",
                align: "right",
                from: 640,
                cell: (match) => <ActiveVersion {...match} />,
              },
            ]}
          />
        )}
      </Async>
    </Card>
  );
}
