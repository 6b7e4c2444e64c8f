// A directory as an editor. Opening it reads no value, and nothing is written before the review.

import { Download, Eye, EyeOff, FileUp, Plus } from "lucide";
import type { ComponentChildren } from "preact";
import { useMemo, useRef, useState } from "preact/hooks";
import { getPermissions, parseEnvFile, type SecretAction } from "../../api/secrets";
import { Badge, Banner, Button, Card, Checkbox, type Column, Menu, SafeText, Spinner } from "../../components";
import { mapConcurrently } from "../../lib/concurrency";
import { formatNumber, plural, sentence } from "../../lib/format";
import { useAction, useResource } from "../../lib/hooks";
import { visibleText } from "../../lib/invisible";
import { historyItem, secretsHistoryHref } from "../history/links";
import { refIn, splitName } from "../secrets/paths";
import { ActiveVersion, Description, OpenLink, TreeName, TreeTable } from "../secrets/TreeView";
import { directoryPath, type TreeRow, useTree } from "../secrets/tree";
import { type BulkAction, bulkItems, NewRows, type RowContext, SecretCell } from "./cells";
import { DownloadDialog } from "./DownloadDialog";
import type { DirectoryDraft, Target } from "./draft";
import { fitsInRow, isValueEdit, nameProblems, planDeletion, planDestruction, planValue } from "./edits";
import { MoveDialog } from "./MoveDialog";
import { Omissions } from "./Omissions";
import { ReviewDialog } from "./ReviewDialog";
import { EditValueDialog, ValueDialog } from "./ValueDialogs";
import "./directory.css";

type OpenDialog =
  | { kind: "view"; name: string; isRevealed: boolean }
  | { kind: "edit"; id: number }
  | { kind: "move" | "download"; targets: Target[] }
  | { kind: "review" };

const NOTHING: ReadonlySet<SecretAction> = new Set();

export function DirectoryEditor({ draft, empty }: { draft: DirectoryDraft; empty: ComponentChildren }) {
  const { changes, directory } = draft;
  const [dialog, setDialog] = useState<OpenDialog>();
  const [saveCount, setSaveCount] = useState(0);
  const task = useAction((run: () => Promise<unknown>) => {
    draft.setOmissions([]);
    return run();
  });
  const close = () => setDialog(undefined);
  function onAction(action: BulkAction, targets: Target[]) {
    task.clearError();
    if (action === "move") return setDialog({ kind: "move", targets });
    const plan = action === "delete" ? planDeletion : planDestruction;
    void task.run(async () => draft.stage(await draft.expand(targets), plan));
  }
  const context: RowContext = {
    draft,
    onView: (name, isRevealed) => setDialog({ kind: "view", name, isRevealed }),
    onEdit: (id) => setDialog({ kind: "edit", id }),
    onAction,
  };
  const problems = nameProblems(changes, directory.name, draft.listedNames);
  const viewed = dialog?.kind === "view" && draft.values.get(dialog.name);
  const edited = dialog?.kind === "edit" && draft.edits.filter(isValueEdit).find(({ id }) => id === dialog.id);
  function dismiss() {
    task.clearError();
    draft.setOmissions([]);
  }
  const dismissButton = (
    <Button size="small" onClick={dismiss}>
      Dismiss
    </Button>
  );
  return (
    <div class="stack directory-editor">
      <Rows
        key={saveCount}
        context={context}
        problems={problems}
        empty={empty}
        isBusy={task.isRunning}
        onTask={task.run}
        onDownload={(targets) => setDialog({ kind: "download", targets })}
      />
      <div class="stack tight directory-status">
        {task.error && (
          <Banner tone="danger" action={dismissButton}>
            <SafeText text={sentence(task.error.message)} multiline />
          </Banner>
        )}
        <Omissions omissions={draft.omissions} action={dismissButton} />
        {changes.length > 0 && (
          <section class="save-bar row wrap" aria-label="Unsaved changes">
            <span class="grow medium nowrap" role="status">
              {plural(changes.length, "unsaved change")}
            </span>
            <Button onClick={() => draft.discardAll()}>Discard</Button>
            <Button variant="primary" disabled={task.isRunning} onClick={() => setDialog({ kind: "review" })}>
              Review
            </Button>
          </section>
        )}
      </div>
      {viewed && (
        <ValueDialog
          secret={refIn(directory.mount, dialog.name)}
          bytes={viewed.bytes}
          isRevealed={dialog.isRevealed}
          onClose={close}
        />
      )}
      {edited && (
        <EditValueDialog
          secret={refIn(directory.mount, edited.name)}
          edit={edited}
          onBytes={(bytes) => draft.replace(edited.id, { ...edited, bytes, isInline: fitsInRow(bytes) })}
          onClose={close}
        />
      )}
      {dialog?.kind === "move" && <MoveDialog draft={draft} targets={dialog.targets} onClose={close} />}
      {dialog?.kind === "download" && <DownloadDialog draft={draft} targets={dialog.targets} onClose={close} />}
      {dialog?.kind === "review" && (
        <ReviewDialog draft={draft} problems={problems} onSaved={() => setSaveCount(saveCount + 1)} onClose={close} />
      )}
    </div>
  );
}

function targetOf(row: TreeRow): Target | undefined {
  if (row.kind === "secret") return { name: row.secret.name, isDirectory: false };
  return row.kind === "directory" ? { name: row.directory.name, isDirectory: true } : undefined;
}

/** What the user may do with a secret in each of these directories. It decides only what the page offers. */
function useDirectoryPermissions({ directory }: DirectoryDraft, names: readonly string[]) {
  const known = useMemo(() => new Map<string, ReadonlySet<SecretAction>>(), []);
  useResource(
    (signal) =>
      mapConcurrently(
        names.filter((name) => !known.has(name)),
        async (name) => known.set(name, await getPermissions(refIn(directory.mount, `${name}new-secret`), signal)),
      ),
    [names],
  );
  return known;
}

interface RowsProps {
  context: RowContext;
  problems: ReadonlyMap<number, string>;
  empty: ComponentChildren;
  isBusy: boolean;
  onTask: (run: () => Promise<unknown>) => void;
  onDownload: (targets: Target[]) => void;
}

function Rows({ context, problems, empty, isBusy, onTask, onDownload }: RowsProps) {
  const { draft } = context;
  const { directory, selection } = draft;
  const [tree, rows] = useTree([directory], false);
  const [card, fileInput] = [useRef<HTMLDivElement>(null), useRef<HTMLInputElement>(null)];
  const opened = rows.flatMap((row) => (row.kind === "directory" && row.isOpen ? row.directory.name : []));
  const permissions = useDirectoryPermissions(draft, [directory.name, ...opened]);
  const allowedHere = permissions.get(directory.name) ?? NOTHING;
  const allowedAnywhere = new Set([...permissions.values()].flatMap((allowed) => [...allowed]));
  const listed = rows.flatMap((row) => (row.kind === "secret" ? row.secret : []));
  draft.listedNames = new Set(listed.flatMap(({ name, active }) => (active === null ? [] : name)));
  const topRows = rows.filter((row) => row.depth === 0 && targetOf(row));
  const selected = [...selection.values()];
  const isInSelectedDirectory = (name: string) =>
    selected.some((target) => target.isDirectory && target.name !== name && name.startsWith(target.name));
  function select(changed: readonly TreeRow[], isSelected: boolean) {
    for (const row of changed) {
      const target = targetOf(row);
      if (isSelected && target) selection.set(row.key, target);
      else selection.delete(row.key);
    }
  }

  async function revealAll() {
    const names = listed
      .filter(({ active, is_metadata_hidden }) => active !== null || is_metadata_hidden)
      .map(({ name }) => name);
    const [secrets, unreadable] = await draft.findReadable(names);
    const [values, failed = []] = (await draft.readAll(secrets)) ?? [];
    for (const name of values?.keys() ?? []) draft.revealed.add(name);
    draft.setOmissions(values ? [...unreadable, ...failed] : []);
  }
  function addRow() {
    draft.add([{ kind: "add", name: directory.name, bytes: undefined, cas: 0, isInline: true }]);
    requestAnimationFrame(() => card.current?.querySelector<HTMLElement>(".new-rows li:last-child input")?.focus());
  }
  async function upload(file: File) {
    const variables = new Map((await parseEnvFile(file)).map((variable) => [directory.name + variable.name, variable]));
    await draft.stage([...variables.keys()], (secret) => {
      const { bytes, warning } = variables.get(secret.ref.name) ?? {};
      return { ...planValue(secret, bytes, draft.knownValue(secret)), warning };
    });
  }

  const columns: (Column<TreeRow> | false)[] = [
    {
      header: "Select",
      width: "40px",
      control: (
        <Checkbox
          label="Select all rows"
          checked={topRows.every(({ key }) => selection.has(key))}
          onValue={(isSelected) => draft.update(() => (isSelected ? select(topRows, true) : selection.clear()))}
        />
      ),
      cell(row) {
        const name = targetOf(row)?.name;
        if (name === undefined) return null;
        const isIncluded = isInSelectedDirectory(name);
        return (
          <Checkbox
            label={`Select ${visibleText(draft.relative(name))}`}
            checked={isIncluded || selection.has(row.key)}
            disabled={isIncluded}
            onValue={(isSelected) => draft.update(() => select([row], isSelected))}
          />
        );
      },
    },
    { header: "Name", cell: (row) => <TreeName tree={tree} row={row} /> },
    listed.some(({ description, tags }) => description || tags.length > 0) && {
      header: "Description",
      width: "20%",
      from: 900,
      cell: (row) => <Description row={row} />,
    },
    {
      header: "Version",
      width: "136px",
      from: 640,
      cell: (row) => row.kind === "secret" && <ActiveVersion {...row.secret} />,
    },
    {
      header: "Value",
      width: "var(--value-width)",
      cell(row) {
        if (row.kind === "secret") {
          const { name, active, is_metadata_hidden } = row.secret;
          const allowed = permissions.get(splitName(name)[0]) ?? allowedHere;
          return (
            <SecretCell {...context} name={name} allowed={allowed} isEmpty={active === null && !is_metadata_hidden} />
          );
        }
        if (row.kind !== "directory") return null;
        const { mount, name } = row.directory;
        const changeCount = row.isOpen ? 0 : draft.changes.filter((change) => change.name.startsWith(name)).length;
        return (
          <span class="row value-cell">
            {changeCount > 0 && <Badge tone="accent">{formatNumber(changeCount)} unsaved</Badge>}
            <span class="grow" />
            <OpenLink path={directoryPath(row.directory)} />
            <Menu
              label={`Actions for ${visibleText(draft.relative(name))}`}
              items={[
                historyItem(secretsHistoryHref(refIn(mount, name), true)),
                ...bulkItems(context, permissions.get(name) ?? allowedHere, [{ name, isDirectory: true }]),
              ]}
            />
          </span>
        );
      },
    },
  ];
  const mayRead = allowedAnywhere.has("get") && topRows.length > 0;
  const downloadButton = mayRead && (
    <Button
      size="small"
      icon={Download}
      onClick={() => onDownload(selected.length > 0 ? selected : [{ name: directory.name, isDirectory: true }])}
    >
      Download
    </Button>
  );
  const hasMore = rows.some(({ kind, depth }) => depth === 0 && (kind === "pending" || kind === "failed"));
  const toolbar =
    selected.length > 0 ? (
      <>
        <span class="medium" role="status">
          {formatNumber(selected.length)} selected{hasMore && ". More rows load as you scroll"}
        </span>
        <span class="grow row">{isBusy && <Spinner />}</span>
        {downloadButton}
        {bulkItems(context, allowedAnywhere, selected).map(({ label, icon, onSelect }) => (
          <Button size="small" icon={icon} disabled={isBusy} onClick={onSelect}>
            {label}
          </Button>
        ))}
      </>
    ) : (
      <>
        {allowedHere.has("create") && (
          <Button size="small" icon={Plus} onClick={() => onTask(async () => addRow())}>
            Add a row
          </Button>
        )}
        {(allowedHere.has("create") || allowedHere.has("put")) && (
          <Button size="small" icon={FileUp} disabled={isBusy} onClick={() => fileInput.current?.click()}>
            Upload
          </Button>
        )}
        <span class="grow row">{isBusy && <Spinner />}</span>
        {draft.revealed.size > 0 && (
          <Button size="small" icon={EyeOff} onClick={() => draft.update(() => draft.revealed.clear())}>
            Mask all
          </Button>
        )}
        {mayRead &&
          listed.some(({ name, active }) => !draft.revealed.has(name) && (active !== null || !draft.revealed.size)) && (
            <Button size="small" icon={Eye} disabled={isBusy} onClick={() => onTask(revealAll)}>
              Reveal all
            </Button>
          )}
        {downloadButton}
      </>
    );
  return (
    <div ref={card}>
      <Card flush>
        {(allowedAnywhere.has("create") || allowedAnywhere.has("put") || mayRead || selected.length > 0) && (
          <div class="card-header">{toolbar}</div>
        )}
        <NewRows {...context} problems={problems} />
        <TreeTable
          tree={tree}
          rows={rows}
          first={rows[0]}
          columns={columns}
          isSelected={({ key }) => selection.has(key)}
          empty={draft.edits.length === 0 && empty}
        />
      </Card>
      <input
        ref={fileInput}
        type="file"
        hidden
        onChange={({ currentTarget: input }) => {
          const file = input.files?.[0];
          if (file) onTask(() => upload(file));
          // Choosing the same file again must fire another event.
          input.value = "";
        }}
      />
    </div>
  );
}
