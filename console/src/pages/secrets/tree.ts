// The state of the tree: which directories are open, and the pages that were loaded for each.

import { useEffect, useMemo } from "preact/hooks";
import { type Mount, mountPath } from "../../api/mounts";
import { type DirectoryPage, type DirectorySecret, listDirectory } from "../../api/secrets";
import { storedSession } from "../../api/storage";
import { toError } from "../../lib/hooks";
import { Observable, useObservable } from "../../lib/observable";
import { refIn } from "./paths";

const PAGE_SIZE = 500;

/** A directory. An empty name is the top of the mount. */
export interface Directory {
  mount: Mount;
  name: string;
}

export type TreeRow = { key: string; depth: number } & (
  | { kind: "directory"; directory: Directory; isOpen: boolean }
  | { kind: "secret"; mount: Mount; secret: DirectorySecret }
  /** Stands for a page that is not loaded yet. It is loaded when the row is rendered. */
  | { kind: "pending"; directory: Directory }
  | { kind: "failed"; directory: Directory; error: Error }
  | { kind: "empty" }
  /** Stands for the names in a directory that the user may not list. */
  | { kind: "denied" }
);

interface Listing {
  pages: DirectoryPage[];
  isLoading?: boolean;
  error?: Error;
}

export const directoryPath = ({ mount, name }: Directory): string => mountPath(mount) + name;

/** The user's choices, by path. They last while the session does, so that going back shows the same tree. */
const choices = new Map<string, boolean>();
storedSession.subscribe(() => choices.clear());

export class Tree {
  readonly revision = new Observable(0);
  #listings = new Map<string, Listing>();
  #requests = new AbortController();

  /** The rows of these directories. With `showsRoots` false, only their contents. */
  rows(roots: readonly Directory[], showsRoots: boolean): TreeRow[] {
    const rows: TreeRow[] = [];
    const addDirectory = (directory: Directory, depth: number, isOpenByDefault: boolean) => {
      const path = directoryPath(directory);
      const isOpen = choices.get(path) ?? isOpenByDefault;
      rows.push({ kind: "directory", key: `directory ${path}`, depth, directory, isOpen });
      if (isOpen) addContents(directory, depth + 1);
    };
    const addContents = (directory: Directory, depth: number) => {
      const [{ mount }, path] = [directory, directoryPath(directory)];
      const { pages, error } = this.#listings.get(path) ?? { pages: [] };
      const count = pages.reduce((sum, page) => sum + page.directories.length + page.secrets.length, 0);
      for (const page of pages) {
        for (const name of page.directories) addDirectory({ mount, name }, depth, count === 1);
        for (const secret of page.secrets)
          rows.push({ kind: "secret", key: `secret ${mountPath(mount)}${secret.name}`, depth, mount, secret });
      }
      const key = `page ${pages.length} of ${path}`;
      if (error) rows.push({ kind: "failed", key, depth, directory, error });
      else if (pages.at(-1)?.next !== null) rows.push({ kind: "pending", key, depth, directory });
      else if (pages[0]?.is_list_denied) rows.push({ kind: "denied", key, depth });
      else if (count === 0) rows.push({ kind: "empty", key, depth });
    };
    for (const root of roots) {
      // Each listing is audited, so many mounts start closed.
      if (showsRoots) addDirectory(root, 0, roots.length <= 3 || root === roots[0]);
      else addContents(root, 0);
    }
    return rows;
  }

  setOpen(directory: Directory, isOpen: boolean): void {
    choices.set(directoryPath(directory), isOpen);
    this.#changed();
  }

  async loadNextPage(directory: Directory): Promise<void> {
    const path = directoryPath(directory);
    const { pages, isLoading } = this.#listings.get(path) ?? { pages: [] };
    const [{ signal }, after] = [this.#requests, pages.at(-1)?.next];
    if (isLoading || after === null) return;
    this.#listings.set(path, { pages, isLoading: true });
    this.#changed();
    const listing = await listDirectory(refIn(directory.mount, directory.name), after ?? "", PAGE_SIZE, signal).then(
      (page) => ({ pages: [...pages, page] }),
      (error) => ({ pages, error: toError(error) }),
    );
    this.#listings.set(path, listing);
    this.#changed();
  }

  abort(): void {
    this.#requests.abort();
  }

  #changed(): void {
    this.revision.set(this.revision.value + 1);
  }
}

/** A tree of these directories, and its rows. */
export function useTree(roots: readonly Directory[], showsRoots: boolean): [Tree, TreeRow[]] {
  const tree = useMemo(() => new Tree(), []);
  useEffect(() => () => tree.abort(), []);
  const revision = useObservable(tree.revision);
  return [tree, useMemo(() => tree.rows(roots, showsRoots), [revision, roots.map(directoryPath).join("\n")])];
}
