-- The schema with which PostgreSQL 13 or newer publishes to Tidings. Its owner needs no special rights.
-- Run it again before an upgrade of Tidings: it keeps the rows that wait, and the grants. It also adds what is missing.
--
-- It takes no lock that the application waits for. `CREATE INDEX IF NOT EXISTS` and `ALTER TABLE` would.

DO $$
DECLARE
  installer name := (
    SELECT pg_get_userbyid(proowner) FROM pg_proc WHERE pronamespace = to_regnamespace('tidings') AND proname = 'publish' LIMIT 1);
BEGIN
  -- The functions keep their owner, and run with its rights. They could not use the tables that another role adds.
  IF installer <> current_user THEN
    RAISE 'The schema belongs to the role %. Nothing was changed. Connect as that role, or begin with: SET ROLE %;',
      installer, quote_ident(installer);
  END IF;
  IF to_regnamespace('tidings') IS NULL THEN CREATE SCHEMA tidings; END IF;

  -- One row. The ID tells the messages of this database from those of others.
  IF to_regclass('tidings.source') IS NULL THEN
    CREATE TABLE tidings.source (id bigint PRIMARY KEY, version integer NOT NULL, max_message integer NOT NULL);
  END IF;
  IF (SELECT version FROM tidings.source) > 2 THEN
    RAISE 'The installed schema has version %, and this release of Tidings has version 2. Nothing was changed. Use the newer release.',
      (SELECT version FROM tidings.source);
  END IF;
  IF (SELECT version FROM tidings.source) < 2 THEN
    RAISE 'The installed schema is too old for this release of Tidings. Nothing was changed. Upgrade it with release 0.6.0 first.';
  END IF;
  INSERT INTO tidings.source SELECT 1 + floor(random() * 1e12), 2, 1048576 WHERE NOT EXISTS (SELECT FROM tidings.source);

  -- The messages that the cluster has refused.
  IF to_regclass('tidings.failures') IS NULL THEN
    CREATE TABLE tidings.failures (
      id bigint PRIMARY KEY, failed timestamptz NOT NULL DEFAULT now(), reason text NOT NULL,
      topic text NOT NULL, data jsonb, type text, retain boolean NOT NULL, properties jsonb
    );
  END IF;

  -- One row. The log has the messages of all deleted rows up to the cursor, and no others. The database belongs to the cluster
  -- of that cursor. After `take_over`, the column has only the ID of the new owner.
  --
  -- While an old snapshot is open, deleted rows stay in a table and its indexes, and there can be millions. So this row is
  -- replaced and not updated, and it says where to look: a row that waits has an ID from `first` on, or `since` did not see it.
  -- If `since` saw any row that waits, there is one with the ID `first`.
  IF to_regclass('tidings.position') IS NULL THEN
    CREATE TABLE tidings.position (round bigint PRIMARY KEY, cursor text, first bigint NOT NULL, since pg_snapshot NOT NULL);
  END IF;
  INSERT INTO tidings.position SELECT 0, NULL, 0, pg_current_snapshot() WHERE NOT EXISTS (SELECT FROM tidings.position);

  -- One row, from the first round on. It says whether all rows of earlier epochs have gone. Until then, `writers` are the
  -- transactions that could still commit one: a prepared one outlasts a restart, and any other an upgrade of the schema.
  IF to_regclass('tidings.drain') IS NULL THEN
    CREATE TABLE tidings.drain (epoch integer PRIMARY KEY, writers text[] NOT NULL, is_done boolean NOT NULL);
  END IF;

  -- The topics whose pages must load again, and which no message can tell. What begins with '#' stands for all. A node gives them a gap.
  IF to_regclass('tidings.gaps') IS NULL THEN CREATE TABLE tidings.gaps (topic text COLLATE "C" PRIMARY KEY); END IF;

  -- One row: the server at the last check. It travels with the data, so a new server can tell what may have been left behind.
  IF to_regclass('tidings.server') IS NULL THEN
    CREATE TABLE tidings.server (origin text, timeline text, is_synchronous boolean NOT NULL);
  END IF;
  -- One row: the run that a node has checked. An unlogged table is empty after a crash, and on a promoted standby.
  IF to_regclass('tidings.checked') IS NULL THEN CREATE UNLOGGED TABLE tidings.checked (run text PRIMARY KEY); END IF;
  -- Counts the messages of transactions that do not wait for their commit to be safe. A sequence makes nobody wait.
  IF to_regclass('tidings.unsafe_commits') IS NULL THEN CREATE SEQUENCE tidings.unsafe_commits; END IF;

  -- The messages that are not in the log yet. A vacuum that shortened the table would make the application wait.
  IF to_regclass('tidings.outbox') IS NULL THEN
    CREATE TABLE tidings.outbox (
      id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
      xid xid8 NOT NULL DEFAULT pg_current_xact_id(),
      -- The negative epoch. It is random in an announcement.
      nonce integer NOT NULL DEFAULT floor(random() * 2e9),
      created timestamptz NOT NULL DEFAULT clock_timestamp(),
      topic text NOT NULL,
      data text,
      type text,
      retain boolean NOT NULL DEFAULT false,
      properties jsonb,
      bytes integer NOT NULL DEFAULT 0
    ) WITH (autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 10000, vacuum_truncate = false);
    -- A refused row keeps its ID, so no new row may get the same.
    PERFORM setval('tidings.outbox_id_seq', max(id)) FROM tidings.failures;
  END IF;
  IF to_regclass('tidings.outbox_xid_idx') IS NULL THEN CREATE INDEX outbox_xid_idx ON tidings.outbox (xid); END IF;

  -- A new position can have a lower `first`.
  WITH seen AS (
    SELECT min(id) AS id FROM tidings.outbox, tidings.position WHERE id >= first AND pg_visible_in_snapshot(xid, since))
  UPDATE tidings.position SET first = seen.id FROM seen WHERE first < seen.id;
END $$;

-- After a failover, a recovery or a dump, the database uses the numbers of rows and transactions again. Each of these needs
-- another start of a server, so numbers are compared only within one. It has 23 bits, and is never 0.
CREATE OR REPLACE FUNCTION tidings.epoch() RETURNS integer LANGUAGE sql STABLE AS $$
  SELECT (1 + (extract(epoch FROM pg_postmaster_start_time()) * 1000000)::bigint % 8388607)::integer
$$;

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
  IF current_setting('synchronous_commit') IN ('off', 'local') THEN PERFORM nextval('tidings.unsafe_commits'); END IF;
  INSERT INTO tidings.outbox (nonce, topic, data, type, retain, properties, bytes)
  VALUES (-tidings.epoch(), topic, content, type, coalesce(retain, false), properties, size + octet_length(topic) + coalesce(octet_length(properties::text), 0));
END $$;

-- Publishes the refused rows again. A page that has loaded since then has them already, so all pages of their topics load again.
CREATE OR REPLACE FUNCTION tidings.publish_failures() RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  failure record;
  topics text[];
BEGIN
  FOR failure IN WITH failed AS (DELETE FROM tidings.failures RETURNING *) SELECT * FROM failed ORDER BY id LOOP
    -- It must not replace a newer current value.
    PERFORM tidings.publish(failure.topic, failure.data, failure.type, false, failure.properties);
    topics := topics || failure.topic;
  END LOOP;
  INSERT INTO tidings.outbox (topic, type) SELECT DISTINCT unnest(topics), 'tidings.reverted';
END $$;

-- Gives a gap to all pages of the database. It has a row of its own, because a node may be about to delete an earlier one.
CREATE OR REPLACE FUNCTION tidings.reload_pages() RETURNS void LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
  INSERT INTO tidings.gaps VALUES ('#' || pg_current_xact_id()) ON CONFLICT DO NOTHING
$$;

-- Differs in a copy within the same server, which needs no start.
CREATE OR REPLACE FUNCTION tidings.place() RETURNS text LANGUAGE plpgsql STABLE AS $$
BEGIN
  RETURN (SELECT oid FROM pg_database WHERE datname = current_database()) || '-' || to_regclass('tidings.outbox')::oid;
END $$;

-- While this stays the same and the server does not crash, no committed transaction is lost, and `tidings.server` is true.
CREATE OR REPLACE FUNCTION tidings.run() RETURNS text LANGUAGE plpgsql STABLE AS $$
BEGIN
  RETURN tidings.epoch() || '-' || tidings.place() || '-' || (current_setting('synchronous_standby_names') <> '');
END $$;

CREATE OR REPLACE FUNCTION tidings.present_server() RETURNS tidings.server LANGUAGE plpgsql AS $$
DECLARE
  present tidings.server;
BEGIN
  present.is_synchronous := current_setting('synchronous_standby_names') <> '';
  present.origin := (SELECT system_identifier FROM pg_control_system()) || '-' || tidings.place();
  present.timeline := left(pg_walfile_name(pg_current_wal_lsn()), 8);
  RETURN present;
EXCEPTION WHEN insufficient_privilege OR feature_not_supported OR object_not_in_prerequisite_state THEN
  -- A hosted service can hide these. Then each start counts as a loss.
  RETURN present;
END $$;

-- A page can have loaded a transaction that no node has seen, and then nothing says which topics it had. So all pages load
-- again, unless the new run has every commit of the last one: after a restart, or on a standby that commits have waited for.
CREATE OR REPLACE FUNCTION tidings.check_run() RETURNS void LANGUAGE plpgsql AS $$
DECLARE
  present tidings.server := tidings.present_server();
  former tidings.server := (SELECT each FROM tidings.server AS each);
  has_crashed boolean := NOT EXISTS (SELECT FROM tidings.checked);
  -- A lost commit takes its own count along, so any earlier one counts, and so does the default.
  has_unsafe_commits boolean := (SELECT is_called FROM tidings.unsafe_commits)
    OR (SELECT reset_val IN ('off', 'local') FROM pg_settings WHERE name = 'synchronous_commit');
  -- A recovery from an archive also begins a timeline, but receives nothing.
  has_safe_commits boolean := present.origin = former.origin
    AND (present.timeline = former.timeline OR (former.is_synchronous AND pg_last_wal_receive_lsn() IS NOT NULL));
BEGIN
  IF has_safe_commits IS NOT TRUE OR (has_crashed AND has_unsafe_commits) THEN
    PERFORM tidings.reload_pages();
  END IF;
  DELETE FROM tidings.server;
  INSERT INTO tidings.server SELECT (present).*;
  DELETE FROM tidings.checked;
  INSERT INTO tidings.checked VALUES (tidings.run());
END $$;

-- The ranges of the transactions that have ended since that snapshot, without `high`. An index also has the rows of open
-- transactions, and one of those can have millions. A search within these ranges does not meet them.
CREATE OR REPLACE FUNCTION tidings.ended(since pg_snapshot) RETURNS TABLE (low xid8, high xid8) LANGUAGE plpgsql STABLE AS $$
DECLARE
  present pg_snapshot := pg_current_snapshot();
BEGIN
  RETURN QUERY SELECT each, (each::text::bigint + 1)::text::xid8 FROM pg_snapshot_xip(since) AS each WHERE pg_visible_in_snapshot(each, present);
  low := pg_snapshot_xmax(since);
  FOR high IN SELECT each FROM pg_snapshot_xip(present) AS each WHERE each >= pg_snapshot_xmax(since) LOOP
    IF low < high THEN RETURN NEXT; END IF;
    low := (high::text::bigint + 1)::text;
  END LOOP;
  high := pg_snapshot_xmax(present);
  IF low < high THEN RETURN NEXT; END IF;
END $$;

-- The rows with an ID below `first` whose transactions have ended since that snapshot. After a dump was loaded into another
-- server, the snapshot can be in the future.
CREATE OR REPLACE FUNCTION tidings.late(place tidings.position) RETURNS SETOF bigint LANGUAGE plpgsql STABLE AS $$
BEGIN
  IF pg_snapshot_xmax(place.since) > pg_snapshot_xmax(pg_current_snapshot()) THEN
    RETURN QUERY SELECT id FROM tidings.outbox WHERE id < place.first;
  ELSE
    RETURN QUERY SELECT id FROM tidings.ended(place.since), LATERAL (SELECT id FROM tidings.outbox WHERE xid >= low AND xid < high OFFSET 0) AS recent
    WHERE id < place.first;
  END IF;
END $$;

-- The first rows that wait. It never asks only for IDs after the last one: a transaction with a lower ID can commit later.
CREATE OR REPLACE FUNCTION tidings.waiting(place tidings.position, most integer) RETURNS bigint[] LANGUAGE plpgsql STABLE AS $$
BEGIN
  RETURN ARRAY(
    SELECT id FROM (
      SELECT id FROM tidings.late(place) AS id UNION ALL (SELECT id FROM tidings.outbox WHERE id >= place.first ORDER BY id LIMIT most)
    ) AS found ORDER BY id LIMIT most);
END $$;

-- Identifies a message. The source has the epoch above the 40 bits of the ID. The transaction 0 says that no snapshot contains it.
-- The last number differs if a crash has made the server use the others again.
CREATE OR REPLACE FUNCTION tidings.stamp(source bigint, message tidings.outbox) RETURNS text LANGUAGE sql STABLE AS $$
  SELECT (source + (greatest(0, -message.nonce)::bigint << 40))::text
    || '-' || CASE WHEN message.data IS NULL THEN '0' ELSE message.xid::text END || '-' || message.id::text
    || '-' || CASE WHEN message.nonce < 0 THEN (extract(epoch FROM message.created) * 1000000)::bigint ELSE message.nonce END::text
$$;

CREATE OR REPLACE FUNCTION tidings.is_drained() RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
  RETURN EXISTS (SELECT FROM tidings.drain WHERE epoch = tidings.epoch() AND is_done);
END $$;

-- Whether a row of an earlier epoch waits. It can read the whole table, so ask `is_drained` first.
CREATE OR REPLACE FUNCTION tidings.has_earlier_rows() RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
  RETURN EXISTS (SELECT FROM tidings.outbox WHERE nonce <> -tidings.epoch() AND data IS NOT NULL);
END $$;

CREATE OR REPLACE FUNCTION tidings.update_drain() RETURNS void LANGUAGE plpgsql AS $$
DECLARE
  present text[] := ARRAY(
    SELECT virtualtransaction FROM pg_locks
    WHERE relation = 'tidings.outbox'::regclass AND mode = 'RowExclusiveLock' AND pid IS DISTINCT FROM pg_backend_pid());
BEGIN
  DELETE FROM tidings.drain WHERE epoch <> tidings.epoch();
  INSERT INTO tidings.drain VALUES (tidings.epoch(), present, false) ON CONFLICT DO NOTHING;
  UPDATE tidings.drain SET is_done = true WHERE NOT writers && present AND NOT tidings.has_earlier_rows();
END $$;

-- The newest transaction of which a row waits.
CREATE OR REPLACE FUNCTION tidings.newest_waiting(place tidings.position) RETURNS bigint LANGUAGE plpgsql STABLE AS $$
DECLARE
  since pg_snapshot := place.since;
  span record;
  newest xid8;
BEGIN
  IF EXISTS (SELECT FROM tidings.outbox WHERE id = place.first) OR NOT tidings.is_drained() OR pg_snapshot_xmax(since) > pg_snapshot_xmax(pg_current_snapshot()) THEN
    since := '1:1:';  -- It can be any.
  END IF;
  FOR span IN SELECT * FROM tidings.ended(since) ORDER BY low DESC LOOP
    SELECT xid INTO newest FROM tidings.outbox WHERE xid >= span.low AND xid < span.high ORDER BY xid DESC LIMIT 1;
    EXIT WHEN FOUND;
  END LOOP;
  RETURN newest::text;
END $$;

-- Those of the transactions that may have published by now. It is one that has ended, or one that has locked the outbox.
CREATE OR REPLACE FUNCTION tidings.publishers(transactions bigint[]) RETURNS bigint[] LANGUAGE plpgsql STABLE AS $$
DECLARE
  -- The locks are read first, because a transaction releases them after its end. They have only 32 bits of its number.
  locking bigint[] := ARRAY(
    WITH locks AS MATERIALIZED (SELECT * FROM pg_locks)
    SELECT transactionid::text::bigint FROM locks WHERE locktype = 'transactionid'
      AND (virtualtransaction IN (SELECT virtualtransaction FROM locks WHERE relation = 'tidings.outbox'::regclass AND mode = 'RowExclusiveLock')) IS TRUE);
BEGIN
  RETURN ARRAY(SELECT each FROM unnest(transactions) AS each WHERE each % 4294967296 = ANY (locking) OR pg_xact_status(each::text::xid8) <> 'in progress');
END $$;

-- Where a subscription continues exactly after the snapshot of the statement that selects it.
--
-- The table is usually empty and sometimes huge, so the planner's statistics are of no use, here and in `relay`.
CREATE OR REPLACE FUNCTION tidings.cursor() RETURNS text LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off SET enable_sort = off SET jit = off SET plan_cache_mode = force_generic_plan AS $$
DECLARE
  -- No cluster has this ID, so the subscriber gets a gap, and loads again.
  foreign_cursor constant text := 'v1~000000000000';
  -- A node accepts no more in a cursor. The locks are too dear to read for only a few.
  most_open constant integer := 2048;
  few_open constant integer := 32;
  place tidings.position := (SELECT each FROM tidings.position AS each ORDER BY round DESC LIMIT 1);
  upto bigint;
  last bigint;
  unfinished bigint[];
BEGIN
  -- A standby's snapshot does not list the transactions that are open, so their messages would be skipped.
  IF pg_is_in_recovery() THEN RAISE feature_not_supported USING MESSAGE = 'tidings.cursor: Select it, and the data, on the primary.'; END IF;
  IF (place.cursor LIKE 'v1~%') IS NOT TRUE THEN RETURN foreign_cursor; END IF;
  -- No snapshot of this epoch can say that the data has these rows.
  IF NOT tidings.is_drained() AND tidings.has_earlier_rows() THEN RETURN foreign_cursor; END IF;
  -- After a crash, the database can use numbers again, but none up to that of a committed transaction.
  upto := tidings.newest_waiting(place) + 1;
  IF upto IS NULL THEN RETURN place.cursor; END IF;
  -- A transaction that first publishes after this gets a higher ID, so the cursor need not list it.
  last := (SELECT last_value FROM tidings.outbox_id_seq);
  unfinished := ARRAY(SELECT each::text::bigint FROM pg_snapshot_xip(pg_current_snapshot()) AS each WHERE each::text::bigint < upto);
  -- While a transaction is being prepared, its locks do not say whose they are.
  IF cardinality(unfinished) > few_open AND current_setting('max_prepared_transactions') = '0' THEN unfinished := tidings.publishers(unfinished); END IF;
  IF cardinality(unfinished) > most_open THEN RETURN foreign_cursor; END IF;
  RETURN place.cursor || '~db-' || (SELECT id + (tidings.epoch()::bigint << 40) FROM tidings.source) || '-' || last || '-' || upto
    || coalesce((SELECT string_agg('-' || (upto - each), '') FROM unnest(unfinished) AS each), '');
END $$;

-- Gives the database to another cluster. `tidings status` there shows the call.
CREATE OR REPLACE FUNCTION tidings.take_over(cluster text) RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  IF (cluster ~ '^[0-9a-f]{12}$') IS NOT TRUE THEN
    RAISE invalid_parameter_value USING MESSAGE = 'tidings.take_over: The ID of a cluster has twelve hexadecimal digits. tidings status shows it.';
  END IF;
  -- Otherwise a node could replace the row meanwhile, and the update would find none.
  LOCK tidings.position IN EXCLUSIVE MODE;
  UPDATE tidings.position SET cursor = cluster WHERE (cursor LIKE 'v1~' || cluster || '%') IS NOT TRUE;
  -- A cluster that takes the database back has pages that lack what the other one has got.
  IF FOUND THEN PERFORM tidings.reload_pages(); END IF;
END $$;

-- Raises an error unless that cluster may take the rows.
CREATE OR REPLACE FUNCTION tidings.check_owner(cluster text) RETURNS void LANGUAGE plpgsql STABLE AS $$
DECLARE
  owner text;
BEGIN
  SELECT substring(cursor FROM '[0-9a-f]{12}') INTO owner FROM tidings.position ORDER BY round DESC LIMIT 1;
  IF NOT FOUND THEN RAISE undefined_table USING MESSAGE = 'the table tidings.position is empty'; END IF;
  IF owner <> cluster THEN
    RAISE USING MESSAGE = 'the database belongs to the cluster ' || owner || '. To take it away from that one, run: psql -c "SELECT tidings.take_over('
      || quote_literal(cluster) || ')"';
  END IF;
END $$;

-- Deletes the rows of a round, and stores its cursor. Returns false if another node was first.
CREATE OR REPLACE FUNCTION tidings.store_round(source bigint, request jsonb) RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
  place tidings.position;
  done bigint[] := ARRAY(
    SELECT split_part(each->>'stamp', '-', 3)::bigint FROM jsonb_array_elements((request->'stored') || (request->'refused')) AS each);
BEGIN
  DELETE FROM tidings.position WHERE round = (request->'round')::bigint AND cursor IS NOT DISTINCT FROM request->>'from' RETURNING * INTO place;
  IF NOT FOUND THEN RETURN false; END IF;
  -- After a dump, `since` has the numbers of another server, and cannot say where to look.
  IF NOT EXISTS (SELECT FROM tidings.drain WHERE epoch = tidings.epoch()) THEN place.first := 0; END IF;
  -- If a crash undoes this, the next round finds the messages in the log. A gap would be repeated.
  IF request->'stored' <> '[]' AND request->'gaps'->0 IS NULL THEN PERFORM set_config('synchronous_commit', 'off', true); END IF;
  DELETE FROM tidings.gaps WHERE topic = ANY (ARRAY(SELECT jsonb_array_elements_text(request->'gaps')));
  IF request->>'checked' = tidings.run() THEN PERFORM tidings.check_run(); END IF;
  WITH stored AS (
      SELECT * FROM ROWS FROM (jsonb_to_recordset(request->'stored') AS (stamp text, topic text, retain boolean)) WITH ORDINALITY),
    refused AS (SELECT * FROM jsonb_to_recordset(request->'refused') AS each(stamp text, reason text)),
    deleted AS (
      DELETE FROM tidings.outbox AS message
      WHERE id = ANY (done) AND (tidings.stamp(source, message) IN (SELECT stamp FROM stored UNION ALL SELECT stamp FROM refused)) IS TRUE
      RETURNING *, tidings.stamp(source, message) AS stamp),
    failed AS (
      INSERT INTO tidings.failures (id, reason, topic, data, type, retain, properties)
      SELECT id, reason, topic, data::jsonb, type, retain, properties FROM deleted JOIN refused USING (stamp) WHERE data IS NOT NULL
      RETURNING topic, retain),
    -- A message without a row is from a transaction that the database has lost, in a failover or a restore.
    lost AS (SELECT * FROM stored WHERE stamp NOT IN (SELECT stamp FROM deleted) AND split_part(stamp, '-', 2) <> '0'),
    -- A topic can refuse the announcement too. And if any transaction is lost, or may be, so can others that no node has seen.
    gaps AS (
      INSERT INTO tidings.gaps
      SELECT topic FROM deleted JOIN refused USING (stamp) WHERE type = 'tidings.reverted'
      UNION SELECT '#' WHERE request->'missed' = 'true' OR EXISTS (SELECT FROM lost)
      ON CONFLICT DO NOTHING),
    wrong_values AS (
      SELECT topic FROM lost WHERE ordinality IN (SELECT max(ordinality) FROM stored WHERE retain GROUP BY topic)
      UNION SELECT topic FROM failed WHERE retain)
  -- These announcements have no data and no transaction, and never cause another. The retained one clears the current value.
  INSERT INTO tidings.outbox (topic, type, retain)
  SELECT topic, NULL, true FROM wrong_values
  WHERE topic NOT IN (SELECT topic FROM tidings.outbox WHERE retain AND id NOT IN (SELECT id FROM deleted))
  UNION ALL (SELECT topic, 'tidings.reverted', false FROM lost UNION SELECT topic, 'tidings.reverted', false FROM failed);
  IF NOT tidings.is_drained() THEN PERFORM tidings.update_drain(); END IF;
  INSERT INTO tidings.position VALUES (
    place.round + 1, request->>'cursor',
    coalesce((tidings.waiting(place, 1))[1], greatest(place.first, (SELECT max(id) + 1 FROM unnest(done) AS id))), pg_current_snapshot());
  RETURN true;
END $$;

CREATE OR REPLACE FUNCTION tidings.milliseconds_since(moment timestamptz) RETURNS bigint LANGUAGE sql AS $$
  SELECT greatest(0, extract(epoch FROM clock_timestamp() - moment) * 1000)::bigint
$$;

-- The position, and up to `most` rows or 256 KiB. It is one statement, so that the rows belong to the position.
CREATE OR REPLACE FUNCTION tidings.next_round(source bigint, most integer, counts boolean) RETURNS text LANGUAGE plpgsql AS $$
BEGIN
  RETURN (
    WITH newest AS MATERIALIZED (
        SELECT latest, (latest).*, tidings.waiting(latest, most) AS ids
        FROM (SELECT latest FROM tidings.position AS latest ORDER BY round DESC LIMIT 1) AS one),
      taken AS (
        SELECT * FROM (
          SELECT id, created, message, sum(bytes) OVER (ORDER BY id) - bytes AS before
          FROM tidings.outbox AS message WHERE id = ANY ((SELECT ids FROM newest)::bigint[])) AS sized
        WHERE before < 262144)
    SELECT json_build_object(
      'source', source, 'round', round, 'cursor', cursor,
      'rows', (SELECT coalesce(json_agg(json_build_array(
        tidings.stamp(source, message), (message).topic, (message).type, (message).data, (message).retain,
        (SELECT json_agg(json_build_array(key, value)) FROM jsonb_each_text((message).properties))) ORDER BY id), '[]') FROM taken),
      'gaps', ARRAY(SELECT topic FROM tidings.gaps ORDER BY topic LIMIT 100),
      'unchecked', (SELECT present FROM tidings.run() AS present WHERE NOT EXISTS (SELECT FROM tidings.checked WHERE run = present)),
      'more', cardinality(ids) = most OR cardinality(ids) > (SELECT count(*) FROM taken),
      'lag', (SELECT tidings.milliseconds_since(min(created)) FROM taken),
      'waiting', CASE WHEN counts THEN (SELECT count(*) FROM tidings.outbox WHERE id >= first) + (SELECT count(*) FROM tidings.late(latest)) END,
      'refused', CASE WHEN counts THEN (SELECT count(*) FROM tidings.failures) END)
    FROM newest);
END $$;

-- The reply to a node that has waited for a lock in vain. It has no lag if the outbox itself is locked.
CREATE OR REPLACE FUNCTION tidings.blockage() RETURNS text LANGUAGE plpgsql AS $$
DECLARE
  reason text := 'a table of Tidings is locked. End the transaction that has locked it' || coalesce((
    SELECT ', in the process ' || min(pid) FROM pg_locks JOIN pg_class ON pg_class.oid = relation
    WHERE granted AND relnamespace = 'tidings'::regnamespace AND database = (SELECT oid FROM pg_database WHERE datname = current_database())
      AND mode IN ('ShareLock', 'ShareRowExclusiveLock', 'ExclusiveLock', 'AccessExclusiveLock')), '');
BEGIN
  RETURN json_build_object('blocked', reason, 'lag', tidings.milliseconds_since((SELECT created FROM tidings.outbox ORDER BY id LIMIT 1)));
EXCEPTION WHEN lock_not_available THEN
  RETURN json_build_object('blocked', reason);
END $$;

-- For the nodes. It stores the result of a round, or returns the next rows.
--
-- A transaction that has written returns only a few bytes. With more, its commit would wait until the node reads them, and a
-- frozen node would stop the others. It gives up a lock before `deadlock_timeout` can end a transaction of the application.
CREATE OR REPLACE FUNCTION tidings.relay(request jsonb) RETURNS text LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off SET enable_sort = off SET jit = off SET plan_cache_mode = force_generic_plan SET lock_timeout = '500ms' AS $$
DECLARE
  needed integer := request->'version';
  cluster text := request->>'cluster';
  most integer := 500;
  source record;
BEGIN
  SELECT * INTO source FROM tidings.source;
  IF NOT FOUND THEN RAISE undefined_table USING MESSAGE = 'the table tidings.source is empty'; END IF;
  IF source.version <> needed THEN
    RAISE USING MESSAGE = 'the schema has version ' || source.version || ', and this node needs ' || needed
      || '. Use one release for all nodes, and run ''tidings postgres schema | psql --single-transaction'' with it';
  END IF;
  PERFORM tidings.check_owner(cluster);
  IF source.max_message <> (request->'maxMessage')::integer THEN
    UPDATE tidings.source SET max_message = (request->'maxMessage')::integer;
    most := 0;
  END IF;
  IF request ? 'round' THEN
    RETURN CASE WHEN tidings.store_round(source.id, request) THEN 'true' ELSE 'null' END;
  END IF;
  RETURN tidings.next_round(source.id, most, (request->'count')::boolean);
EXCEPTION WHEN lock_not_available THEN
  RETURN tidings.blockage();
END $$;

INSERT INTO tidings.server SELECT * FROM tidings.present_server() WHERE NOT EXISTS (SELECT FROM tidings.server);

-- Other roles need USAGE on the schema, and EXECUTE on `publish` and `cursor`, or on `relay`.
REVOKE ALL ON ALL FUNCTIONS IN SCHEMA tidings FROM PUBLIC;
