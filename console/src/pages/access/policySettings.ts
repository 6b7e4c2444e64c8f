// The settings of a policy in addition to its text. A write resets each one that it leaves out.

const FLAGS = {
  cas_required: "Check-and-set",
  allow_slashes_in_identity_templates: "Slashes in templates",
  allow_wildcards_in_identity_templates: "Wildcards in templates",
} as const;

type Flag = keyof typeof FLAGS;

export type PolicySettings = Partial<Record<Flag, boolean>> & { expiration?: string | null };

const flagsOf = (policy: PolicySettings) => (Object.keys(FLAGS) as Flag[]).filter((flag) => policy[flag]);

/** The fields that a write needs to keep the settings. Defaults are left out, because a rule may restrict parameters. */
export function settingFields(policy: PolicySettings): Record<string, string | true> {
  const flags = Object.fromEntries(flagsOf(policy).map((flag) => [flag, true] as const));
  return policy.expiration ? { expiration: policy.expiration, ...flags } : flags;
}

/** A label and a value for each flag that is set. */
export function describeFlags(policy: PolicySettings): [label: string, value: string][] {
  return flagsOf(policy).map((flag) => [FLAGS[flag], flag === "cas_required" ? "Required" : "Allowed"]);
}
