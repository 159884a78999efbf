-- Writes horizons.csv: run it with DuckDB in this directory.
-- Payments on whole hours, so that many lie exactly on an end of a horizon, around both changes of daylight saving time.
SET TimeZone = 'Europe/Berlin';
COPY (
    WITH payments AS (
        SELECT start + to_hours(n) AS paid, n % 2 AS card, n * n % 23 AS cents
        FROM (VALUES (TIMESTAMPTZ '2024-03-25'), (TIMESTAMPTZ '2024-10-21')) starts(start), range(240) numbers(n)
        WHERE n * n * n % 11 < 5
    )
    SELECT epoch_ms(paid) AS time, card, cents,
        avg(cents) OVER other_rows AS f_mean_1d, stddev_samp(cents) OVER other_rows AS f_spread_1d,
        count(DISTINCT cents) OVER other_rows AS f_others_1d, sum(cents) OVER open AS f_open_lt1d,
        max(cents) OVER delayed AS f_max_2d, count(DISTINCT cents) OVER delayed AS f_values_2d,
        quantile_disc(cents, 0.5) OVER delayed AS f_median_2d, count(*) OVER open_delayed AS f_count_lt1d
    FROM payments
    WINDOW cards AS (PARTITION BY card ORDER BY paid),
        other_rows AS (cards RANGE BETWEEN INTERVAL 24 HOURS PRECEDING AND CURRENT ROW EXCLUDE CURRENT ROW),
        open AS (cards RANGE BETWEEN INTERVAL '23:59:59.999' PRECEDING AND CURRENT ROW),
        delayed AS (cards RANGE BETWEEN INTERVAL 120 HOURS PRECEDING AND INTERVAL 72 HOURS PRECEDING),
        open_delayed AS (cards RANGE BETWEEN INTERVAL '47:59:59.999' PRECEDING AND INTERVAL 24 HOURS PRECEDING)
    ORDER BY paid
) TO 'horizons.csv';
