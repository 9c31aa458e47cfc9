-- The schema with which PostgreSQL 13 or newer publishes to Tidings. Its owner needs no special rights.
-- Run it again after an upgrade of Tidings: it keeps the rows that wait, and the grants.

DO $$ BEGIN
  IF to_regnamespace('tidings') IS NULL THEN CREATE SCHEMA tidings; END IF;
  IF to_regclass('tidings.source') IS NOT NULL THEN
    IF (SELECT version FROM tidings.source) > 1 THEN
      RAISE 'The installed schema is from a newer release of Tidings. Nothing was changed.';
    END IF;
    RETURN;
  END IF;

  -- One row. The ID tells the messages of this database from those of others.
  CREATE TABLE tidings.source (id bigint PRIMARY KEY, version integer NOT NULL, max_message integer NOT NULL);
  INSERT INTO tidings.source VALUES (1 + floor(random() * 1e12), 1, 1048576);

  -- The messages that are not in the log yet. A vacuum that shortened the table would make the application wait.
  CREATE TABLE tidings.outbox (
    id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    xid xid8 NOT NULL DEFAULT pg_current_xact_id(),
    -- After a failover, the database can use both numbers again.
    nonce integer NOT NULL DEFAULT floor(random() * 2e9),
    created timestamptz NOT NULL DEFAULT clock_timestamp(),
    topic text NOT NULL,
    data text,
    type text,
    retain boolean NOT NULL DEFAULT false,
    properties jsonb,
    bytes integer NOT NULL DEFAULT 0
  ) WITH (autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 10000, vacuum_truncate = false);
  CREATE INDEX ON tidings.outbox (xid);

  -- The messages that the cluster has refused.
  CREATE TABLE tidings.failures (
    id bigint PRIMARY KEY, failed timestamptz NOT NULL DEFAULT now(), reason text NOT NULL,
    topic text NOT NULL, data jsonb, type text, retain boolean NOT NULL, properties jsonb
  );

  -- One row. The log has the messages of all deleted rows up to the cursor, and no others.
  --
  -- While an old snapshot is open, deleted rows stay in a table and its indexes, and there can be millions. So this row is
  -- replaced and not updated, and it says where to look: a row that waits has an ID from `first` on, or `since` did not see it.
  CREATE TABLE tidings.position (round bigint PRIMARY KEY, cursor text, first bigint NOT NULL, since pg_snapshot NOT NULL);
  INSERT INTO tidings.position VALUES (0, NULL, 0, pg_current_snapshot());
END $$;

CREATE OR REPLACE FUNCTION tidings.publish(topic text, data jsonb, type text DEFAULT NULL, retain boolean DEFAULT false, properties jsonb DEFAULT NULL)
RETURNS void LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  content text := data;
  size integer := octet_length(convert_to(content, 'UTF8'));
  largest integer := (SELECT max_message FROM tidings.source);
  problem text := CASE
    WHEN topic IS NULL OR octet_length(convert_to(topic, 'UTF8')) NOT BETWEEN 1 AND 1024 OR topic ~ '^[$]|[+#[:cntrl:]]'
      THEN 'A topic has 1 to 1024 bytes, does not begin with $, and contains no +, # or control character.'
    WHEN data IS NULL THEN 'The data is NULL. For a message without content, pass the JSON value ''null''.'
    WHEN size > largest THEN 'The data has ' || size || ' bytes, but a message can have at most ' || largest || '.'
    WHEN octet_length(convert_to(type, 'UTF8')) > 256 OR type ~ '^tidings[.]|[[:cntrl:]]'
      THEN 'A type is one line of at most 256 bytes, and does not begin with ''tidings.''.'
    WHEN jsonb_typeof(properties) <> 'object' OR jsonb_path_exists(properties, 'strict $.* ? (@.type() != "string")', silent => true)
      THEN 'The properties must be an object whose values are strings.'
    WHEN octet_length(convert_to(properties::text, 'UTF8')) > 60000 THEN 'The properties can have at most 60000 bytes. Put the rest into the data.'
  END;
BEGIN
  -- A query in the expression above would slow down every call.
  IF problem IS NULL AND properties IS NOT NULL THEN
    SELECT 'A message has at most 256 properties. They contain no control character, such as a line break, and no name begins with ''tidings-''.'
    INTO problem FROM jsonb_each_text(properties) HAVING count(*) > 256 OR bool_or(key || value ~ '[[:cntrl:]]' OR key ~ '^tidings-');
  END IF;
  IF problem IS NOT NULL THEN RAISE invalid_parameter_value USING MESSAGE = 'tidings.publish: ' || problem; END IF;
  INSERT INTO tidings.outbox (topic, data, type, retain, properties, bytes)
  VALUES (topic, content, type, coalesce(retain, false), properties, size + octet_length(topic) + coalesce(octet_length(properties::text), 0));
END $$;

-- The rows with an ID below `first` whose transactions have ended since that snapshot. After a dump was loaded into another
-- server, the snapshot can be in the future.
CREATE OR REPLACE FUNCTION tidings.late(place tidings.position) RETURNS SETOF bigint LANGUAGE plpgsql STABLE AS $$
DECLARE
  upto xid8 := pg_snapshot_xmax(pg_current_snapshot());
  since xid8 := pg_snapshot_xmax(place.since);
  ended xid8[] := ARRAY(SELECT each FROM pg_snapshot_xip(place.since) AS each WHERE pg_visible_in_snapshot(each, pg_current_snapshot()));
BEGIN
  IF since > upto THEN RETURN QUERY SELECT id FROM tidings.outbox WHERE id < place.first; RETURN; END IF;
  RETURN QUERY SELECT id FROM (
    SELECT id FROM tidings.outbox WHERE xid >= since AND xid < upto UNION ALL SELECT id FROM tidings.outbox WHERE xid = ANY (ended) OFFSET 0
  ) AS recent WHERE id < place.first;
END $$;

-- The first rows that wait. It never asks only for IDs after the last one: a transaction with a lower ID can commit later.
CREATE OR REPLACE FUNCTION tidings.waiting(place tidings.position, most integer) RETURNS bigint[] LANGUAGE plpgsql STABLE AS $$
BEGIN
  RETURN ARRAY(
    SELECT id FROM (
      SELECT id FROM tidings.late(place) AS id UNION ALL (SELECT id FROM tidings.outbox WHERE id >= place.first ORDER BY id LIMIT most)
    ) AS found ORDER BY id LIMIT most);
END $$;

-- Identifies a message. The transaction 0 says that no snapshot contains it.
CREATE OR REPLACE FUNCTION tidings.stamp(source bigint, message tidings.outbox) RETURNS text LANGUAGE sql IMMUTABLE AS $$
  SELECT source::text || '-' || CASE WHEN message.data IS NULL THEN '0' ELSE message.xid::text END || '-' || message.id::text || '-' || message.nonce::text
$$;

-- Where a subscription continues exactly after the snapshot of the statement that selects it.
--
-- The table is usually empty and sometimes huge, so the planner's statistics are of no use, here and in `relay`.
CREATE OR REPLACE FUNCTION tidings.cursor() RETURNS text LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off SET enable_sort = off SET jit = off SET plan_cache_mode = force_generic_plan AS $$
DECLARE
  place tidings.position := (SELECT each FROM tidings.position AS each ORDER BY round DESC LIMIT 1);
  last bigint := coalesce((SELECT max(id) FROM tidings.outbox WHERE id >= place.first), (SELECT max(id) FROM tidings.late(place) AS id));
  upto bigint := pg_snapshot_xmax(pg_current_snapshot())::text;
BEGIN
  -- A standby's snapshot does not list the transactions that are open, so their messages would be skipped.
  IF pg_is_in_recovery() THEN RAISE feature_not_supported USING MESSAGE = 'tidings.cursor: Select it, and the data, on the primary.'; END IF;
  -- Before a node has connected, the subscriber gets a gap, and loads again. Without waiting rows, there is nothing to skip.
  RETURN coalesce(place.cursor, 'v1~000000000000') || coalesce(
    '~db-' || (SELECT id FROM tidings.source) || '-' || last || '-' || upto
      || coalesce((SELECT string_agg('-' || (upto - each::text::bigint), '') FROM pg_snapshot_xip(pg_current_snapshot()) AS each), ''),
    '');
END $$;

-- For the nodes. It stores the result of a round, and returns the next rows, or null if another node was first.
CREATE OR REPLACE FUNCTION tidings.relay(request jsonb) RETURNS text LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off SET enable_sort = off SET jit = off SET plan_cache_mode = force_generic_plan AS $$
DECLARE
  source tidings.source := (SELECT each FROM tidings.source AS each);
  place tidings.position;
  done bigint[];
BEGIN
  IF (request->'version')::integer <> source.version THEN
    RAISE USING MESSAGE = 'the schema has version ' || source.version || ', and this node needs ' || (request->'version')
      || '. Use one release for all nodes, and run ''tidings postgres schema | psql'' with it';
  END IF;
  IF source.max_message <> (request->'maxMessage')::integer THEN
    UPDATE tidings.source SET max_message = (request->'maxMessage')::integer;
  END IF;

  IF request ? 'round' THEN
    DELETE FROM tidings.position WHERE round = (request->'round')::bigint AND cursor IS NOT DISTINCT FROM request->>'from' RETURNING * INTO place;
    IF NOT FOUND THEN RETURN 'null'; END IF;
    -- If a crash undoes this, the next round finds the messages in the log.
    IF request->'stored' <> '[]' THEN PERFORM set_config('synchronous_commit', 'off', true); END IF;
    done := ARRAY(SELECT split_part(each->>'stamp', '-', 3)::bigint FROM jsonb_array_elements((request->'stored') || (request->'refused')) AS each);
    WITH stored AS (SELECT * FROM jsonb_to_recordset(request->'stored') AS each(stamp text, topic text)),
      refused AS (SELECT * FROM jsonb_to_recordset(request->'refused') AS each(stamp text, reason text)),
      deleted AS (
        DELETE FROM tidings.outbox AS message
        WHERE id = ANY (done) AND (tidings.stamp(source.id, message) IN (SELECT stamp FROM stored UNION ALL SELECT stamp FROM refused)) IS TRUE
        RETURNING *, tidings.stamp(source.id, message) AS stamp),
      failed AS (
        INSERT INTO tidings.failures (id, reason, topic, data, type, retain, properties)
        SELECT id, reason, topic, data::jsonb, type, retain, properties FROM deleted JOIN refused USING (stamp) WHERE data IS NOT NULL)
    -- A message without a row is from a transaction that the database has lost, in a failover or a restore. The event that
    -- says so has no data and no transaction, and never causes another.
    INSERT INTO tidings.outbox (topic, type)
    SELECT DISTINCT topic, 'tidings.reverted' FROM stored WHERE stamp NOT IN (SELECT stamp FROM deleted) AND split_part(stamp, '-', 2) <> '0';
    INSERT INTO tidings.position VALUES (
      place.round + 1, request->>'cursor',
      least((tidings.waiting(place, 1))[1], greatest(place.first, (SELECT max(id) + 1 FROM unnest(done) AS id))), pg_current_snapshot());
  END IF;

  -- One statement, so that the rows belong to the position. A round has 500 rows or 256 KiB.
  RETURN (
    WITH newest AS MATERIALIZED (
        SELECT latest, (latest).*, tidings.waiting(latest, 500) AS ids
        FROM (SELECT latest FROM tidings.position AS latest ORDER BY round DESC LIMIT 1) AS one),
      taken AS (
        SELECT * FROM (
          SELECT id, created, message, sum(bytes) OVER (ORDER BY id) - bytes AS before
          FROM tidings.outbox AS message WHERE id = ANY ((SELECT ids FROM newest)::bigint[])) AS sized
        WHERE before < 262144)
    SELECT json_build_object(
      'source', source.id, 'round', round, 'cursor', cursor,
      'rows', (SELECT coalesce(json_agg(json_build_array(
        tidings.stamp(source.id, message), (message).topic, (message).type, (message).data, (message).retain,
        (SELECT json_agg(json_build_array(key, value)) FROM jsonb_each_text((message).properties))) ORDER BY id), '[]') FROM taken),
      'more', cardinality(ids) = 500 OR cardinality(ids) > (SELECT count(*) FROM taken),
      'lag', (SELECT coalesce(greatest(0, extract(epoch FROM clock_timestamp() - min(created)) * 1000), 0)::bigint FROM taken),
      'waiting', CASE WHEN (request->'count')::boolean
        THEN (SELECT count(*) FROM tidings.outbox WHERE id >= first) + (SELECT count(*) FROM tidings.late(latest)) END,
      'refused', CASE WHEN (request->'count')::boolean THEN (SELECT count(*) FROM tidings.failures) END)
    FROM newest);
END $$;

-- Other roles need USAGE on the schema, and EXECUTE on `publish` and `cursor`, or on `relay`.
REVOKE ALL ON ALL FUNCTIONS IN SCHEMA tidings FROM PUBLIC;
