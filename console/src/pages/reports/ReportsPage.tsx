// The reports that are not about one secret. Each is audited, so it runs only when its options change.

import type { ComponentChildren } from "preact";
import { useSession } from "../../api/session";
import { Card, Denied, Page } from "../../components";
import { href, useRoute } from "../../lib/router";
import { NEEDS_AUDIT } from "../access/permissions";
import { ExposureReport, exposureCommand } from "./ExposureReport";
import { StaleReport, staleCommand } from "./StaleReport";

export function ReportsPage(): ComponentChildren {
  const { segments, query } = useRoute();
  const { caller } = useSession();
  const isStale = segments[1] === "stale";
  const tabs = [
    { label: "Exposure", href: href("/reports/exposure"), isCurrent: !isStale },
    { label: "Stale and overdue", href: href("/reports/stale"), isCurrent: isStale },
  ];
  const cli = [{ label: "Run this report", command: isStale ? staleCommand(query) : exposureCommand(query) }];
  return (
    <Page
      title="Reports"
      description="What to rotate after a leak, and which secrets need attention. Reports never show a value."
      {...(caller.can_audit && { tabs, cli })}
    >
      {!caller.can_audit ? (
        <Card flush>
          <Denied>{NEEDS_AUDIT}</Denied>
        </Card>
      ) : isStale ? (
        <StaleReport />
      ) : (
        <ExposureReport />
      )}
    </Page>
  );
}
