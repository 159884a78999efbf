-- The expected output of `payments-app`: one view per sink topic, with the columns key, position, timestamp and value.
-- Times are in milliseconds. `seq` is the order of the input: by timestamp, then source, partition and offset.
CREATE INDEX by_merchant ON payments(merchant, t);
CREATE INDEX by_id ON confirmations(id);

-- Where the clock rests after the last record. Nothing that is due later has been emitted.
CREATE TABLE clock AS
SELECT max(t) AS now FROM (SELECT t FROM payments UNION SELECT t FROM logins UNION SELECT t FROM confirmations);

CREATE VIEW alerts(key, position, t, value) AS
SELECT * FROM (
    SELECT card, seq, t, row_number() OVER (PARTITION BY card, t / 300000 ORDER BY seq) AS n
    FROM payments WHERE cents < 200
) WHERE n >= 3;

CREATE TABLE presence AS
SELECT country, t, min(t + 600000, lead(t, 1, t + 600000) OVER (PARTITION BY card ORDER BY seq)) AS until FROM logins;
CREATE INDEX by_country ON presence(country, t, until);
CREATE VIEW online(key, position, t, value) AS
SELECT substr(merchant, 1, 2), seq, t, id || '|' || (
    SELECT count(*) FROM presence l
    WHERE l.country = substr(p.merchant, 1, 2) AND l.t BETWEEN p.t - 600000 AND p.t AND p.t < l.until
) FROM payments p;

-- An hour closes one minute late, because the minutes upstream are held for that long.
CREATE VIEW hourly(key, position, t, value) AS
SELECT country, start, max(t), start || '|' || count(*) || '|' || sum(cents) || '|' || max(cents) FROM (
    SELECT substr(merchant, 1, 2) AS country, t - t % 3600000 AS start, max(t) AS t, sum(cents) AS cents
    FROM payments GROUP BY merchant, t / 60000
), clock WHERE start + 3600000 + 60000 <= now GROUP BY country, start;

CREATE VIEW timeouts(key, position, t, value) AS
SELECT country, due - due % 300000 AS start, max(due), (due - due % 300000) || '|' || count(*) || '|' || count(*) || '|1' FROM (
    SELECT substr(merchant, 1, 2) AS country, declined, t + 120000 AS due, lead(t) OVER (PARTITION BY card ORDER BY seq) AS retry
    FROM payments
), clock WHERE declined AND (retry IS NULL OR retry >= due) AND start + 300000 <= now GROUP BY country, start;

-- A window closes after its grace period and the time for which the join holds an unmatched payment.
CREATE VIEW unconfirmed(key, position, t, value) AS
SELECT merchant, t - t % 300000 AS start, max(t), (t - t % 300000) || '|' || count(*) || '|' || sum(cents) || '|' || max(cents) FROM (
    SELECT merchant, max(p.t, coalesce(c.t, 0)) AS t, iif(c.id IS NULL, cents, 0) AS cents
    FROM payments p LEFT JOIN confirmations c ON c.id = p.id AND abs(c.t - p.t) <= 120000
), clock, settings WHERE start + 300000 + grace + 120001 <= now GROUP BY merchant, start;

CREATE VIEW sessions(key, position, t, value) AS
SELECT card, session, max(t), min(t) || '|' || max(t) || '|' || count(*) FROM (
    SELECT card, t, sum(is_first) OVER (PARTITION BY card ORDER BY seq) AS session FROM (
        SELECT card, seq, t, t - lag(t, 1, 0) OVER (PARTITION BY card ORDER BY seq) > 95000 AS is_first FROM payments
    )
) GROUP BY card, session HAVING max(t) + 95000 < (SELECT now FROM clock);

CREATE VIEW features(key, position, t, value) AS
SELECT merchant, seq, t, id || '|' || (
    SELECT sum(o.t >= p.t - 300000) || '|' || sum(o.cents) FROM payments o
    WHERE o.merchant = p.merchant AND o.t BETWEEN p.t - 3600000 AND p.t AND o.seq <= p.seq
) FROM payments p;

CREATE VIEW scores(key, position, t, value) AS
SELECT card, t - t % 600000 AS start, max(t), (t - t % 600000) || '|' || count(*) || '|' || sum(score) || '|' || max(score) FROM (
    SELECT card, min(t) AS t, cents % 100 AS score FROM payments GROUP BY id
), clock WHERE start + 600000 <= now GROUP BY card, start;
