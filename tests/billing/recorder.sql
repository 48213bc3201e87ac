-- Wraps the functions of the example's schema, to record every call and to stall chosen ones.
-- The records are written on a second connection, so a cancellation or a rejected token cannot roll them back.

CREATE EXTENSION dblink;

-- The job's call has a period, and the order_id 0. The outcome is 'ok' or an SQLSTATE.
CREATE TABLE calls (
    id serial, instance text, step text, order_id bigint, token bigint, period text,
    began timestamptz DEFAULT clock_timestamp(), ended timestamptz, outcome text
);

-- The next call of the step waits, before its token check, until the row is deleted.
CREATE TABLE gates (step text PRIMARY KEY, call integer);

-- The work under one grant lasts from the start of its first call to the end of its last.
CREATE VIEW grants AS
    SELECT instance, order_id, token, min(began) AS began, max(coalesce(ended, 'infinity')) AS ended
    FROM calls GROUP BY instance, order_id, token;

CREATE VIEW overlapping AS
    SELECT a.instance, order_id, a.token, b.instance AS successor, a.ended::text, b.began::text
    FROM grants a JOIN grants b USING (order_id) WHERE a <> b AND b.began BETWEEN a.began AND a.ended;

-- Each subscriber's charges for each period of one second, from the job's first period on, whether or not that period has run.
CREATE VIEW ledger AS
    SELECT start, s.id AS subscriber, s.cents, sum(c.cents) AS charged
    FROM generate_series((SELECT min(period)::timestamptz FROM calls), now(), '1 s') start
        JOIN subscribers s ON since <= start
        LEFT JOIN orders o ON (o.subscriber, o.period::timestamptz) = (s.id, start)
        LEFT JOIN charges c ON order_id = o.id
    GROUP BY start, s.id;

CREATE FUNCTION committed(statement text) RETURNS integer LANGUAGE plpgsql AS $$
BEGIN
    IF dblink_get_connections() IS NULL THEN
        PERFORM dblink_connect('recorder', format('host=127.0.0.1 port=%s dbname=%s', inet_server_port(), current_database()));
    END IF;
    RETURN (SELECT id FROM dblink('recorder', statement) AS (id integer));
END $$;

CREATE SCHEMA example;
ALTER FUNCTION due_orders SET SCHEMA example;
ALTER FUNCTION claim_order SET SCHEMA example;
ALTER FUNCTION charge_order SET SCHEMA example;
ALTER PROCEDURE check_token SET SCHEMA example;

CREATE FUNCTION recorded(step text, order_id bigint, token bigint, period text DEFAULT NULL)
RETURNS SETOF text LANGUAGE plpgsql AS $$
DECLARE
    own integer := nextval('calls_id_seq');
    finish text := 'UPDATE calls SET ended = clock_timestamp(), outcome = %L WHERE id = %s RETURNING id';
BEGIN
    BEGIN
        PERFORM committed(format(
            'UPDATE gates SET call = %1$s WHERE step = %3$L AND call IS NULL; '
            'INSERT INTO calls VALUES (%1$s, %2$L, %3$L, %4$s, %5$s, %6$L) RETURNING id',
            own, current_setting('application_name'), step, order_id, token, period));
        WHILE EXISTS (SELECT FROM gates WHERE call = own) LOOP
            PERFORM pg_sleep(0.05);
        END LOOP;
        RETURN QUERY EXECUTE format('SELECT example.%I(%s)::text', step,
            concat_ws(',', nullif(order_id, 0), token, quote_literal(period)));
        PERFORM committed(format(finish, 'ok', own));
    EXCEPTION WHEN query_canceled THEN
        -- A slow cancellation exposes a holder that releases its lock without waiting for the statement.
        PERFORM pg_sleep(0.3);
        PERFORM committed(format(finish, SQLSTATE, own));
        RAISE;
    END;
-- PostgreSQL can deliver one cancellation twice, which aborts the inner handler.
EXCEPTION WHEN query_canceled OR others THEN
    PERFORM committed(format(finish, SQLSTATE, own));
    RAISE;
END $$;

CREATE FUNCTION due_orders(bigint, text) RETURNS SETOF bigint LANGUAGE sql
    AS $$ SELECT recorded('due_orders', 0, $1, $2)::bigint $$;
CREATE FUNCTION claim_order(bigint, bigint) RETURNS boolean LANGUAGE sql AS $$ SELECT recorded('claim_order', $1, $2)::boolean $$;
CREATE FUNCTION charge_order(bigint, bigint) RETURNS boolean LANGUAGE sql AS $$ SELECT recorded('charge_order', $1, $2)::boolean $$;

-- The plain locks have no token. They pass a negative number, which nothing checks.
CREATE PROCEDURE check_token(fence text, token bigint) LANGUAGE plpgsql AS $$
BEGIN
    IF token > 0 THEN
        CALL example.check_token(fence, token);
    END IF;
END $$;
