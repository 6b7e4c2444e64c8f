DO $$ BEGIN
    EXECUTE pg_catalog.format('ALTER ROLE %I NOLOGIN', pg_catalog.current_setting('conclave.name'));
-- The role's own revocation statements may have more privileges.
EXCEPTION WHEN insufficient_privilege THEN NULL;
END $$
