DO $$ DECLARE
    role_name text := pg_catalog.current_setting('conclave.name');
    role_id oid := pg_catalog.to_regrole(pg_catalog.quote_ident(role_name));
BEGIN
    IF role_id IS NULL THEN
        RAISE 'the creation statements did not create the role "%"; is the name in double quotes?', role_name;
    END IF;
    BEGIN
        EXECUTE pg_catalog.format('COMMENT ON ROLE %I IS %L', role_name, pg_catalog.concat_ws(' ',
            pg_catalog.shobj_description(role_id, 'pg_authid'), pg_catalog.current_setting('conclave.mark')));
    -- A user that creates roles only through a SECURITY DEFINER function cannot comment on them.
    EXCEPTION WHEN insufficient_privilege THEN NULL;
    END;
END $$
