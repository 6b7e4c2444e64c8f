DO $$ BEGIN
    IF pg_catalog.to_regrole(pg_catalog.quote_ident(pg_catalog.current_setting('conclave.name'))) IS NOT NULL THEN
        RAISE duplicate_object;
    END IF;
END $$
