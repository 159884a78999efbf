"""Prints 44 days of payments of 20 cards as JSON, each with the decisions of the five versions of `apps cards`.

The optional argument is the transactions of the Fraud Detection Handbook as Parquet. Without it, payments are generated.
"""
import json
import sys
import time

import duckdb

DAY = 86_400_000
if sys.argv[1:]:
    source = duckdb.read_parquet(sys.argv[1]).select(
        "TRANSACTION_ID AS id, CUSTOMER_ID AS card, epoch_ms(TX_DATETIME) - epoch_ms(TIMESTAMP '2018-04-01') AS ms, "
        "round(TX_AMOUNT * 100)::BIGINT AS cents"
    )
else:
    source = duckdb.sql("SELECT id, hash(id) % 20 AS card, id * 2400000 AS ms, (hash(id, 1) % 15000)::BIGINT AS cents FROM range(2000) t(id)")

# Card 1 is erased on day 36, and the last payment of another card before that is corrected.
duckdb.sql(f"CREATE TABLE payments AS FROM source WHERE card < 20 AND ms < if(card = 1, 36, 44)::BIGINT * {DAY}")
[(corrected,)] = duckdb.sql(f"SELECT max(id) FROM payments WHERE card != 1 AND ms < {36 * DAY}").fetchall()
rows = duckdb.sql(f"""
    WITH amounts AS (
        SELECT *, CASE WHEN version < 3 THEN cents // 100 * 100 WHEN version = 5 AND id = {corrected} THEN 1 ELSE cents END AS amount
        FROM payments, range(1, 6) versions(version)
    ), totals AS (
        SELECT p.id, p.card, p.ms, p.cents, version, sum(amount) FILTER (a.ms >= p.ms - {7 * DAY}) AS weekly, sum(amount) AS monthly
        FROM payments p JOIN amounts a ON a.card = p.card AND a.id <= p.id AND a.ms >= p.ms - {30 * DAY} GROUP BY ALL
    )
    SELECT id, card, ms, cents, list({{
        'id': id, 'version': version, 'approved': weekly <= 100000, 'week': weekly, 'month': if(version > 1, monthly, NULL)
    }} ORDER BY version)
    FROM totals GROUP BY ALL ORDER BY id
""").fetchall()

start = int(time.time()) * 1000 - 44 * DAY
payments = [
    {"card": f"card-{card:04}", "day": ms // DAY, "body": {"id": number, "time": start + ms, "cents": cents}, "decisions": decisions}
    for number, card, ms, cents, decisions in rows
]
json.dump({"erased": "card-0001", "corrected": corrected, "payments": payments}, sys.stdout)
