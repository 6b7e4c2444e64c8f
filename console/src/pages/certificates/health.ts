// The node's evaluation of all CAs and its own certificates. `conclave doctor` and the alerts report the same one.

import { native } from "../../api/client";

export interface IssuerReference {
  /** With the namespace. */
  mount: string;
  /** Its name, or otherwise its ID. */
  issuer: string;
}

export interface CertificateProblem {
  kind: string;
  /** Empty for the node's own certificates. */
  mount: string;
  message: string;
  advice: string;
}

export interface CertificateHealth {
  /** Absent if an older node responded. */
  problems?: CertificateProblem[];
  expiring_issuers: (IssuerReference & { not_after_ms: number; revoked_in: string | null })[];
  stale_lists: (IssuerReference & { next_update_ms: number | null })[];
  missing_revocations: (IssuerReference & { restored_ms: number })[];
  without_successor_count: number;
  without_successor: { mount: string; serial_number: string; name: string; not_after_ms: number }[];
  unreadable_mounts: string[];
  time_ms: number;
}

/** It needs `operate`. */
export const loadHealth = (signal: AbortSignal) => native<CertificateHealth>("engine-certificates", { signal });
