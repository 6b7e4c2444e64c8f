// Shows a section of the troubleshooting guide. It is part of the bundle, so it is available during an outage.

import { BookOpen } from "lucide";
import type { ComponentChildren } from "preact";
import guide from "../../../../docs/troubleshooting.md";
import { Button, Cli, Dialog, EmptyState } from "../../components";
import { hrefWithQuery, setQuery, useRoute } from "../../lib/router";
import { findSection } from "./markdown";

const GUIDE = "troubleshooting.md";

export function RunbookButton({ runbook }: { runbook: string }) {
  return (
    <Button size="small" icon={BookOpen} href={hrefWithQuery({ runbook: runbook.split("#")[1] })}>
      Runbook
    </Button>
  );
}

/** The section that the URL's `runbook` names, if it names one. */
export function RunbookDialog() {
  const anchor = useRoute().query.get("runbook");
  if (!anchor) return null;
  const section = findSection(guide, anchor);
  return (
    <Dialog
      size="medium"
      title={section?.title ?? "Runbook"}
      description={`From docs/${GUIDE}`}
      onClose={() => setQuery({ runbook: undefined })}
    >
      {!section && (
        <EmptyState icon={BookOpen} title="The guide has no such section">
          A newer node may have reported this problem.
        </EmptyState>
      )}
      {section?.blocks.map(({ kind, lines }) => {
        if (kind === "code") return <Cli command={lines.join("\n")} />;
        if (kind === "paragraph") return <p class="runbook">{inline(lines.join(" "))}</p>;
        const List = kind === "steps" ? "ol" : "ul";
        return (
          <List class="runbook">
            {lines.map((line) => (
              <li>{inline(line)}</li>
            ))}
          </List>
        );
      })}
    </Dialog>
  );
}

/** Renders code, bold text and links. A link to another page of the manual is followed by that page's name. */
function inline(text: string): ComponentChildren {
  return text.split(/(`[^`]+`|\*\*.+?\*\*|\[[^\]]+\]\([^)]+\))/).map((part, index) => {
    if (index % 2 === 0) return part;
    if (part.startsWith("`")) return <code>{part.slice(1, -1)}</code>;
    if (part.startsWith("*")) return <strong>{inline(part.slice(2, -2))}</strong>;
    const [label = "", target = ""] = part.slice(1, -1).split("](");
    if (target.startsWith("#"))
      return (
        <a class="link" href={hrefWithQuery({ runbook: target.slice(1) })}>
          {inline(label)}
        </a>
      );
    return (
      <>
        {inline(label)} <span class="muted">(docs/{target})</span>
      </>
    );
  });
}
