import type { ComponentChildren, RefObject } from "preact";
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { useScrollFocus } from "../lib/hooks";
import { followLink } from "../lib/router";

/** `--row-height` in tokens.css. */
const ROW_HEIGHT_PX = 40;
/** A windowed table renders whole blocks of rows, so that it changes only once per block while scrolling. */
const BLOCK_ROWS = 16;

export interface Column<T> {
  /** An empty header is for a column of row actions. */
  header: string;
  /** A control that replaces the header, such as a checkbox. A first column with one leaves the row's link to the second. */
  control?: ComponentChildren;
  cell: (row: T) => ComponentChildren;
  /** A CSS width, such as `120px` or `30%`. */
  width?: string;
  align?: "right";
  /** Hides the column in windows narrower than this. 900 also allows for the sidebar. */
  from?: 640 | 900;
}

interface TableProps<T> {
  label: string;
  columns: readonly (Column<T> | false)[];
  rows: readonly T[];
  rowKey: (row: T) => string | number;
  /** Makes the first cell a link, and the whole row clickable. */
  rowHref?: (row: T) => string | undefined;
  /** The same with a button, for rows without a link. */
  onRowClick?: (row: T) => void;
  /** For a row that `onRowClick` opens and closes. The right and left arrow keys then do that too. */
  isExpanded?: (row: T) => boolean | undefined;
  isSelected?: (row: T) => boolean;
  /** For long lists: renders only the rows near the viewport. Columns have fixed widths, and cells one line. */
  windowed?: boolean;
  /** With `windowed`: called when the last rows come into view, to load more. */
  onEndReached?: () => void;
  /** Shown instead of a table without rows. */
  empty?: ComponentChildren;
}

/** A table. Put it into a `Card` with `flush`. The arrow keys, and `j` and `k`, move between clickable rows. */
export function Table<T>(props: TableProps<T>) {
  return props.rows.length === 0 && props.empty ? props.empty : <Rows {...props} />;
}

function Rows<T>({ label, rows, rowKey, rowHref, onRowClick, windowed, ...props }: TableProps<T>) {
  const columns = props.columns.filter((column) => !!column);
  const body = useRef<HTMLTableSectionElement>(null);
  const [first, end] = useVisibleRange(body, rows.length, !!windowed);
  useLayoutEffect(() => {
    if (end >= rows.length) props.onEndReached?.();
  }, [end, rows.length]);
  const linkIndex = columns[0]?.control ? 1 : 0;
  const classes = columns.map(({ align, from }) => `${align ?? ""} ${from ? `from-${from}` : ""}`);

  function onClick(event: MouseEvent, row: T) {
    const controls = "a, button, label, textarea, dialog, [popover]";
    const isOnControl = event.target instanceof Element && event.target.closest(controls);
    if (isOnControl || getSelection()?.type === "Range") return;
    const url = rowHref?.(row);
    if (url) followLink(url);
    else onRowClick?.(row);
  }
  function linkCell(row: T, content: ComponentChildren) {
    const url = rowHref?.(row);
    if (url) {
      return (
        <a class="row-target" href={url}>
          {content}
        </a>
      );
    }
    if (!onRowClick) return content;
    return (
      <button class="row-target" type="button" aria-expanded={props.isExpanded?.(row)} onClick={() => onRowClick(row)}>
        {content}
      </button>
    );
  }
  const spacers = { "--above": `${first * ROW_HEIGHT_PX}px`, "--below": `${(rows.length - end) * ROW_HEIGHT_PX}px` };
  return (
    <div class="table-scroller" ref={useScrollFocus<HTMLDivElement>()}>
      <table
        class={`table ${windowed ? "windowed" : ""}`}
        aria-label={label}
        aria-rowcount={windowed ? rows.length + 1 : undefined}
        onKeyDown={onRowKey}
      >
        <thead>
          <tr>
            {columns.map(({ header, control, width }, index) => (
              <th scope="col" class={classes[index]} style={{ width }}>
                {control || header || <span class="visually-hidden">Actions</span>}
              </th>
            ))}
          </tr>
        </thead>
        <tbody ref={body} style={spacers}>
          {rows.slice(first, end).map((row, offset) => (
            <tr
              key={rowKey(row)}
              class={`${rowHref || onRowClick ? "clickable" : ""} ${props.isSelected?.(row) ? "selected" : ""}`}
              aria-rowindex={windowed ? first + offset + 2 : undefined}
              onClick={(event) => onClick(event, row)}
            >
              {columns.map(({ cell }, index) => (
                <td class={classes[index]}>{index === linkIndex ? linkCell(row, cell(row)) : cell(row)}</td>
              ))}
            </tr>
          ))}
        </tbody>
      </table>
    </div>
  );
}

function onRowKey(event: KeyboardEvent): void {
  const { key, target, currentTarget: table } = event;
  if (event.metaKey || event.ctrlKey || event.altKey) return;
  if (!(target instanceof HTMLElement && target.matches(".row-target") && table instanceof Element)) return;
  const step = { ArrowDown: 1, j: 1, ArrowUp: -1, k: -1 }[key];
  if (step) {
    event.preventDefault();
    const targets = [...table.querySelectorAll<HTMLElement>(".row-target")];
    targets[targets.indexOf(target) + step]?.focus();
  } else if (key === (target.ariaExpanded === "true" ? "ArrowLeft" : "ArrowRight") && target.ariaExpanded) {
    target.click();
  }
}

/** The rows of `body` that are in or near the viewport. */
function useVisibleRange(body: RefObject<HTMLElement | null>, count: number, isWindowed: boolean): [number, number] {
  const [block, setBlock] = useState(0);
  useLayoutEffect(() => {
    if (!isWindowed) return;
    function update() {
      const scrolledPx = -(body.current?.getBoundingClientRect().top ?? 0);
      setBlock(Math.max(0, Math.floor(scrolledPx / ROW_HEIGHT_PX / BLOCK_ROWS)));
    }
    update();
    addEventListener("scroll", update, { capture: true, passive: true });
    return () => removeEventListener("scroll", update, true);
  }, [isWindowed, count]);
  if (!isWindowed) return [0, count];
  const screenRows = Math.ceil(Math.max(innerHeight, screen.height) / ROW_HEIGHT_PX);
  const end = Math.min(count, (block + 2) * BLOCK_ROWS + screenRows);
  return [Math.min(end, Math.max(0, block - 1) * BLOCK_ROWS), end];
}
