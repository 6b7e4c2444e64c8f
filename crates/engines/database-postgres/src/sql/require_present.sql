DO $$ BEGIN
    IF pg_catalog.to_regrole(pg_catalog.quote_ident(pg_catalog.current_setting('conclave.name'))) IS NULL THEN
        RAISE undefined_object;
    END IF;
END $$
