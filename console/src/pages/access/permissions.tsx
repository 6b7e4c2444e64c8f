// What a denied page says about the permission that it needs.

export const NEEDS_AUDIT = (
  <>
    This needs the <code>audit</code> permission: a policy with <code>read</code> on <code>sys/conclave/audit</code>.
  </>
);

export const NEEDS_OPERATE = (
  <>
    This needs the <code>operate</code> permission: a policy with <code>update</code> on{" "}
    <code>sys/conclave/operate</code>.
  </>
);
