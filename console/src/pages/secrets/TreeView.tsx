import { ArrowRight, ChevronRight, Database, Folder, FolderOpen, KeyRound, Lock, ShieldCheck } from "lucide";
import type { ComponentChildren } from "preact";
import { useEffect } from "preact/hooks";
import { mountPath } from "../../api/mounts";
import type { DirectorySecret } from "../../api/secrets";
import {
  Badge,
  Button,
  type Column,
  EmptyState,
  ErrorState,
  Icon,
  Loading,
  None,
  SafeText,
  Spinner,
  Table,
  Time,
} from "../../components";
import { sentence } from "../../lib/format";
import { visibleText } from "../../lib/invisible";
import { Tags } from "./Metadata";
import { directoryHref, refIn, secretHref, splitName } from "./paths";
import { type Directory, directoryPath, type Tree, type TreeRow, useTree } from "./tree";

interface TreeTableProps {
  tree: Tree;
  rows: readonly TreeRow[];
  /** The first row within the root, if there is only one root. */
  first: TreeRow | undefined;
  columns: readonly (Column<TreeRow> | false)[];
  isSelected?: (row: TreeRow) => boolean;
  /** Shown if there is one root, and nothing in it. */
  empty: ComponentChildren;
}

export function TreeView({ roots, empty }: { roots: readonly Directory[]; empty: ComponentChildren }) {
  const [tree, rows] = useTree(roots, true);
  const columns: Column<TreeRow>[] = [
    { header: "Name", cell: (row) => <TreeName tree={tree} row={row} /> },
    { header: "Description", width: "36%", from: 900, cell: (row) => <Description row={row} /> },
    { header: "Version", width: "136px", cell: (row) => <Version row={row} /> },
    {
      header: "Created",
      width: "120px",
      align: "right",
      from: 640,
      cell: (row) => (
        <span class="muted">
          {row.kind === "secret" && !row.secret.is_metadata_hidden && <Time ms={row.secret.created_ms} />}
          {row.kind === "directory" && <OpenLink path={directoryPath(row.directory)} />}
        </span>
      ),
    },
  ];
  const first = roots.length === 1 ? rows[1] : undefined;
  return <TreeTable tree={tree} rows={rows} first={first} columns={columns} empty={empty} />;
}

export function TreeTable({ tree, rows, first, columns, isSelected, empty }: TreeTableProps) {
  if (first?.kind === "empty") return empty;
  if (first?.kind === "denied") {
    return (
      <EmptyState icon={Lock} title="You may not list this directory">
        It may have secrets that you can use. To open one, type its path into the search.
      </EmptyState>
    );
  }
  if (first?.kind === "failed")
    return <ErrorState error={first.error} onRetry={() => tree.loadNextPage(first.directory)} />;
  if (first?.kind === "pending") {
    return (
      <PageLoader tree={tree} directory={first.directory}>
        <Loading rows={6} />
      </PageLoader>
    );
  }
  return (
    <Table
      label="Secrets"
      rows={rows}
      rowKey={(row) => row.key}
      rowHref={(row) => (row.kind === "secret" ? secretHref(refIn(row.mount, row.secret.name)) : undefined)}
      onRowClick={(row) => {
        if (row.kind === "directory") tree.setOpen(row.directory, !row.isOpen);
        else if (row.kind === "failed") void tree.loadNextPage(row.directory);
      }}
      isExpanded={(row) => (row.kind === "directory" ? row.isOpen : undefined)}
      windowed
      columns={columns}
      isSelected={isSelected}
    />
  );
}

function PageLoader({ tree, directory, children }: { tree: Tree; directory: Directory; children: ComponentChildren }) {
  useEffect(() => void tree.loadNextPage(directory), []);
  return children;
}

export const TreeName = ({ tree, row }: { tree: Tree; row: TreeRow }) => (
  <span class="row tree-name" style={{ "--depth": row.depth }}>
    <Name tree={tree} row={row} />
  </span>
);

function Name({ tree, row }: { tree: Tree; row: TreeRow }) {
  switch (row.kind) {
    case "directory": {
      const { mount, name } = row.directory;
      return (
        <>
          <span class={`tree-chevron ${row.isOpen ? "open" : ""}`}>
            <Icon icon={ChevronRight} size={14} />
          </span>
          <Icon icon={name ? (row.isOpen ? FolderOpen : Folder) : Database} size={15} />
          <span class="truncate medium">
            <SafeText text={(name ? splitName(name)[1] : mountPath(mount)).slice(0, -1) || "(empty)"} />
          </span>
        </>
      );
    }
    case "secret":
      return (
        <span class="row tree-leaf tree-secret">
          <Icon icon={KeyRound} size={15} />
          <span class="truncate">
            <SafeText text={splitName(row.secret.name)[1]} />
          </span>
          {row.secret.is_protected && (
            <span class="row muted" title="Protected from deletion">
              <Icon icon={ShieldCheck} size={13} />
            </span>
          )}
        </span>
      );
    case "pending":
      return (
        <PageLoader tree={tree} directory={row.directory}>
          <span class="row tree-leaf muted">
            <Spinner /> Loading…
          </span>
        </PageLoader>
      );
    case "failed":
      return (
        <span class="tree-leaf field-error truncate" title={sentence(row.error.message)}>
          <span class="link">Try again</span> · {visibleText(sentence(row.error.message))}
        </span>
      );
    case "empty":
      return <span class="tree-leaf muted truncate">No secrets that you can list</span>;
    case "denied":
      return <span class="tree-leaf muted truncate">You may not list this directory</span>;
  }
}

export function Description({ row }: { row: TreeRow }) {
  const mount = row.kind === "directory" && !row.directory.name ? row.directory.mount : undefined;
  const text =
    row.kind === "secret" ? row.secret.description : mount?.is_default ? "The default mount" : mount?.description;
  return (
    <span class="row muted">
      {text && (
        <span class="truncate">
          <SafeText text={text} />
        </span>
      )}
      {row.kind === "secret" && <Tags tags={row.secret.tags.slice(0, 2)} />}
    </span>
  );
}

function Version({ row }: { row: TreeRow }) {
  if (row.kind === "secret") return <ActiveVersion {...row.secret} />;
  return row.kind === "directory" && !row.directory.name && <Badge>KV v{row.directory.mount.kv_version}</Badge>;
}

export function ActiveVersion({
  active,
  latest,
  is_metadata_hidden,
}: Pick<DirectorySecret, "active"> & Partial<DirectorySecret>) {
  if (is_metadata_hidden) {
    return (
      <span title="You may not read this secret's metadata">
        <None />
      </span>
    );
  }
  if (active === null) return <Badge tone="warning">None active</Badge>;
  return (
    <span class="row numeric muted">
      v{active}
      {(latest ?? 0) > active && <Badge tone="accent">v{latest} inactive</Badge>}
    </span>
  );
}

export const OpenLink = ({ path }: { path: string }) => (
  <span class="on-row-focus">
    <Button
      variant="ghost"
      size="small"
      icon={ArrowRight}
      label={`Open ${visibleText(path)}`}
      href={directoryHref(path)}
    />
  </span>
);
