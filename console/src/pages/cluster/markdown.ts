// Reads the small part of Markdown that the troubleshooting guide uses.

export interface Block {
  kind: "paragraph" | "code" | "list" | "steps";
  /** The lines of a paragraph or of code, or the items of a list. */
  lines: string[];
}

const ITEM = /^(?:-|\d+\.) /;

const anchorOf = (title: string) =>
  title
    .toLowerCase()
    .replace(/[^\w -]/g, "")
    .replaceAll(" ", "-");

/** The text between the heading with this anchor and the next heading. */
export function findSection(markdown: string, anchor: string): { title: string; blocks: Block[] } | undefined {
  let title: string | undefined;
  let [block, isCode]: [Block | undefined, boolean] = [undefined, false];
  const blocks: Block[] = [];
  for (const line of markdown.split("\n")) {
    const heading = isCode ? undefined : /^#+ (.*)/.exec(line)?.[1];
    if (heading !== undefined && title !== undefined) break;
    if (heading !== undefined && anchorOf(heading) === anchor) title = heading;
    const isFence = line.trimStart().startsWith("```");
    if (isFence) isCode = !isCode;
    if (title === undefined || heading !== undefined || isFence || line.trim() === "" || line.startsWith("<!--")) {
      block = undefined;
      continue;
    }
    const isItem = !isCode && ITEM.test(line);
    if (!block || (isItem && block.kind === "paragraph")) {
      block = { kind: isCode ? "code" : !isItem ? "paragraph" : line.startsWith("-") ? "list" : "steps", lines: [] };
      blocks.push(block);
    }
    if (isItem || isCode || block.kind === "paragraph") block.lines.push(isItem ? line.replace(ITEM, "") : line.trim());
    else block.lines.push(`${block.lines.pop()} ${line.trim()}`);
  }
  return title === undefined ? undefined : { title, blocks };
}
