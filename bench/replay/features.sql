-- The features of examples/training/src/bin/card_features.rs, as window functions.
COPY (
    SELECT transaction_id,
        count(*) OVER c1 AS customer_payments_lt1d, avg(tx_amount) OVER c1 AS customer_amount_lt1d,
        count(*) OVER c7 AS customer_payments_lt7d, avg(tx_amount) OVER c7 AS customer_amount_lt7d,
        count(*) OVER c30 AS customer_payments_lt30d, avg(tx_amount) OVER c30 AS customer_amount_lt30d,
        count(*) OVER t1 AS terminal_payments_lt1d, coalesce(avg(tx_fraud) OVER t1, 0) AS terminal_risk_lt1d,
        count(*) OVER t7 AS terminal_payments_lt7d, coalesce(avg(tx_fraud) OVER t7, 0) AS terminal_risk_lt7d,
        count(*) OVER t30 AS terminal_payments_lt30d, coalesce(avg(tx_fraud) OVER t30, 0) AS terminal_risk_lt30d
    FROM (SELECT *, epoch_ms(tx_datetime) AS ms FROM read_parquet($input))
    WINDOW customer AS (PARTITION BY customer_id ORDER BY ms), terminal AS (PARTITION BY terminal_id ORDER BY ms),
        c1 AS (customer RANGE BETWEEN 86400000 - 1 PRECEDING AND CURRENT ROW),
        c7 AS (customer RANGE BETWEEN 7 * 86400000 - 1 PRECEDING AND CURRENT ROW),
        c30 AS (customer RANGE BETWEEN 30 * 86400000::BIGINT - 1 PRECEDING AND CURRENT ROW),
        t1 AS (terminal RANGE BETWEEN 8 * 86400000 - 1 PRECEDING AND 7 * 86400000 PRECEDING),
        t7 AS (terminal RANGE BETWEEN 14 * 86400000 - 1 PRECEDING AND 7 * 86400000 PRECEDING),
        t30 AS (terminal RANGE BETWEEN 37 * 86400000::BIGINT - 1 PRECEDING AND 7 * 86400000 PRECEDING)
) TO $output (FORMAT parquet)
