import type { ComponentChildren } from "preact";
import { Banner, SafeText } from "../../components";
import { formatNumber, plural, sentence } from "../../lib/format";
import type { Omission } from "./draft";

const SHOWN_MAX = 10;

/** The secrets that an action left out, or nothing without any. */
export function Omissions({ omissions, action }: { omissions: readonly Omission[]; action?: ComponentChildren }) {
  if (omissions.length === 0) return null;
  return (
    <Banner tone="warning" title={`${plural(omissions.length, "secret")} left out`} action={action}>
      <ul>
        {omissions.slice(0, SHOWN_MAX).map(([name, reason]) => (
          <li>
            <SafeText text={name} />: <SafeText text={sentence(reason)} />
          </li>
        ))}
        {omissions.length > SHOWN_MAX && <li>And {formatNumber(omissions.length - SHOWN_MAX)} more.</li>}
      </ul>
    </Banner>
  );
}
