DO $$
DECLARE
  members constant name := '<group>';
  writers constant name := '<writers>';
  schemas constant name[] := '{<schemas>}';
  is_new boolean;
  item record;
BEGIN
  PERFORM pg_catalog.set_config('search_path', 'pg_catalog, pg_temp', true);
  is_new := NOT EXISTS (
    SELECT FROM pg_database d, aclexplode(d.datacl) a, pg_roles r
    WHERE d.datname = current_database() AND a.grantee = r.oid AND r.rolname = members);
  FOR item IN SELECT DISTINCT unnest(ARRAY[members, writers]) AS name LOOP
    IF NOT EXISTS (SELECT FROM pg_roles WHERE rolname = item.name) THEN
      EXECUTE format('CREATE ROLE %I NOLOGIN', item.name);
      EXECUTE format('GRANT %I TO CURRENT_USER', item.name);
    ELSIF NOT pg_has_role(item.name, 'USAGE') THEN
      EXECUTE format('GRANT %I TO CURRENT_USER', item.name);
    END IF;
  END LOOP;
  IF is_new THEN
    FOR item IN SELECT name FROM unnest(schemas) name WHERE name NOT IN (SELECT nspname FROM pg_namespace) LOOP
      RAISE 'the schema % does not exist', item.name;
    END LOOP;
  END IF;
  FOR item IN
    SELECT * FROM (
      SELECT 'DATABASE' AS kind, quote_ident(datname) AS name, 'CONNECT' AS privilege, datdba AS owner,
        has_database_privilege(members, oid, 'CONNECT') AND NOT is_new AS is_granted,
        has_database_privilege(oid, 'CONNECT WITH GRANT OPTION') AS is_grantable
      FROM pg_database WHERE datname = current_database()
      UNION ALL
      SELECT 'SCHEMA', quote_ident(nspname), privilege, nspowner,
        has_schema_privilege(members, oid, privilege), has_schema_privilege(oid, privilege || ' WITH GRANT OPTION')
      FROM pg_namespace, unnest('{<schema privileges>}'::text[]) privilege WHERE nspname = ANY (schemas)
      UNION ALL
      SELECT 'TABLE', c.oid::regclass::text, privilege, relowner,
        has_table_privilege(members, c.oid, privilege), has_table_privilege(c.oid, privilege || ' WITH GRANT OPTION')
      FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace, unnest('{<table privileges>}'::text[]) privilege
      WHERE nspname = ANY (schemas) AND relkind IN ('r', 'p', 'v', 'm', 'f')
        AND NOT EXISTS (SELECT FROM pg_depend WHERE classid = 'pg_class'::regclass AND objid = c.oid AND deptype = 'e')
      UNION ALL
      SELECT 'SEQUENCE', c.oid::regclass::text, privilege, relowner,
        has_sequence_privilege(members, seqrelid, privilege), has_sequence_privilege(seqrelid, privilege || ' WITH GRANT OPTION')
      FROM pg_sequence JOIN pg_class c ON c.oid = seqrelid JOIN pg_namespace n ON n.oid = relnamespace,
        unnest('{<sequence privileges>}'::text[]) privilege
      WHERE nspname = ANY (schemas)
        AND NOT EXISTS (SELECT FROM pg_depend WHERE classid = 'pg_class'::regclass AND objid = c.oid AND deptype = 'e')
    ) objects WHERE NOT is_granted
  LOOP
    IF item.is_grantable THEN
      EXECUTE format('GRANT %s ON %s %s TO %I', item.privilege, item.kind, item.name, members);
    ELSIF is_new THEN
      RAISE '% may not grant % on % %: make it a member of the owner, %',
        current_user, item.privilege, lower(item.kind), item.name, item.owner::regrole;
    END IF;
  END LOOP;
  FOR item IN
    SELECT rolname, nspname, kind, privileges
    FROM pg_roles r, pg_namespace n,
      (VALUES ('TABLES', 'r', '<table privileges>'), ('SEQUENCES', 'S', '<sequence privileges>')) kinds (kind, code, privileges)
    WHERE nspname = ANY (schemas) AND rolname <> members AND rolname !~ '^pg_' AND pg_has_role(r.oid, 'USAGE')
      AND r.oid IN (
        SELECT oid FROM pg_roles WHERE rolname IN (current_user, writers)
        UNION SELECT datdba FROM pg_database WHERE datname = current_database()
        UNION SELECT relowner FROM pg_class WHERE relnamespace = n.oid
        UNION SELECT n.nspowner)
      AND NOT EXISTS (
        SELECT FROM pg_default_acl, aclexplode(defaclacl) a
        WHERE defaclrole = r.oid AND defaclnamespace = n.oid AND defaclobjtype::text = code
          AND pg_get_userbyid(a.grantee) = members)
  LOOP
    EXECUTE format('ALTER DEFAULT PRIVILEGES FOR ROLE %I IN SCHEMA %I GRANT %s ON %s TO %I',
      item.rolname, item.nspname, item.privileges, item.kind, members);
  END LOOP;
END
$$
