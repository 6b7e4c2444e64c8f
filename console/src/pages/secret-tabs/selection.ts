// Selects one secret in the audit log and in reports.

import type { SecretRef } from "../../api/secrets";
import type { Filters } from "../audit/filters";

/** A filter cannot escape `*`, so for a name that contains one, the results must also be compared by path. */
export const filtersFor = ({ namespace, mount, name }: SecretRef): Filters => ({
  namespace: namespace || "root",
  mount,
  secret: name,
});

export const isPattern = ({ name }: SecretRef): boolean => name.includes("*");
