-- Writes expected.csv: run `duckdb < expected.sql` in this directory.
-- There is a payment at each quarter of an hour and 1 ms before it, for two days around each change of the clocks.
COPY (
    WITH changes(zone, days) AS (VALUES
        ('Europe/Berlin', ['2024-03-31', '2024-10-27']),
        ('America/New_York', ['2024-03-10', '2024-11-03']),
        ('America/Santiago', ['2024-04-07', '2024-09-08']),
        ('Australia/Lord_Howe', ['2024-04-07', '2024-10-06'])
    ), payments AS (
        SELECT zone, period, ms, date_trunc(period, timezone(zone, timezone('UTC', epoch_ms(ms)))) AS local
        FROM changes, unnest(days) d(day), range(-192, 192) q(n), range(2) e(early), unnest(['day', 'week', 'month']) p(period),
            (SELECT epoch_ms(day::TIMESTAMP) + n * 900000 - early AS ms)
    )
    SELECT zone, period, epoch_ms(timezone(zone, local::TIMESTAMP)),
        epoch_ms(timezone(zone, local + ('1 ' || period)::INTERVAL)), count(*)
    FROM payments GROUP BY ALL ORDER BY ALL
) TO 'expected.csv' (HEADER false);
