-- The billing database, shared by the Java, Python and Go services. Call each function in its own transaction.

CREATE TABLE subscribers (
    id    bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    cents integer NOT NULL,
    since date NOT NULL DEFAULT current_date
);

CREATE TABLE orders (
    id         bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    subscriber bigint NOT NULL REFERENCES subscribers,
    period     text NOT NULL, -- as the job names it, such as 2027-01-05
    cents      integer NOT NULL
);
CREATE INDEX ON orders (period, subscriber);

-- Stands for a payment provider, so no constraint prevents a second charge.
CREATE TABLE charges (
    order_id bigint NOT NULL REFERENCES orders,
    cents    integer NOT NULL,
    token    bigint NOT NULL
);
CREATE INDEX ON charges (order_id);

CREATE VIEW unpaid AS SELECT id, period FROM orders WHERE NOT EXISTS (SELECT FROM charges WHERE order_id = orders.id);

-- The highest fencing token seen for each lock.
CREATE TABLE fences (
    name    text PRIMARY KEY,
    highest bigint NOT NULL
);

-- Records a token, or fails if a later holder has been here. The row stays locked until the transaction ends.
CREATE PROCEDURE check_token(fence text, token bigint) LANGUAGE plpgsql AS $$
BEGIN
    INSERT INTO fences VALUES (fence, token) ON CONFLICT (name) DO UPDATE SET highest = token WHERE fences.highest <= token;
    IF NOT FOUND THEN
        RAISE 'token % is stale: % has a later holder', token, fence USING ERRCODE = 'QT001';
    END IF;
END $$;

-- For the job: creates a period's missing orders, and returns its unpaid ones. The period may have ended long ago.
CREATE FUNCTION due_orders(token bigint, period text) RETURNS SETOF bigint LANGUAGE sql AS $$
    CALL check_token('job', token);
    INSERT INTO orders (subscriber, period, cents) SELECT id, period, cents FROM subscribers
        WHERE since <= period::date AND id NOT IN (SELECT subscriber FROM orders WHERE period = due_orders.period);
    SELECT id FROM unpaid WHERE period = due_orders.period ORDER BY id;
$$;

-- Returns true if the order is unpaid. The token is recorded first, so no earlier holder can charge after this read.
CREATE FUNCTION claim_order(order_id bigint, token bigint) RETURNS boolean LANGUAGE sql AS $$
    CALL check_token('order ' || order_id, token);
    SELECT EXISTS (SELECT FROM unpaid WHERE id = order_id);
$$;

-- Charges a claimed order, and returns true.
CREATE FUNCTION charge_order(order_id bigint, token bigint) RETURNS boolean LANGUAGE sql AS $$
    CALL check_token('order ' || order_id, token);
    INSERT INTO charges SELECT id, cents, token FROM orders WHERE id = order_id RETURNING true;
$$;
