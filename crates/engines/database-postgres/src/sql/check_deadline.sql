DO $$ BEGIN
    IF EXTRACT(epoch FROM pg_catalog.clock_timestamp()) > pg_catalog.current_setting('conclave.deadline')::numeric THEN
        RAISE query_canceled USING MESSAGE = 'the transaction missed its deadline';
    END IF;
END $$
