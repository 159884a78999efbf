"""Times `card_features` and DuckDB on the same Parquet file, and compares their outputs. See bench/README.md."""

import argparse
import os
import statistics
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

import duckdb

QUERY = Path(__file__).with_name("features.sql")
# The size of the Fraud Detection Handbook's data set.
ROWS, DAYS, CUSTOMERS, TERMINALS = 1_754_155, 183, 4_990, 10_000
# As there, some customers pay more often than others, each uses about 100 terminals, and times are whole seconds.
GENERATE = """
CREATE MACRO uniform(i, n) AS (hash(i * 8 + n, {seed}) >> 11) / pow(2, 53);
COPY (
    SELECT i AS transaction_id,
        TIMESTAMP '2018-04-01' + to_seconds(floor((i + uniform(i, 0)) * {days} * 86400 / {rows})) AS tx_datetime,
        floor(sqrt(uniform(i, 1)) * {customers})::BIGINT AS customer_id,
        (hash(customer_id * 100 + floor(uniform(i, 2) * 100)::BIGINT) % {terminals})::BIGINT AS terminal_id,
        round(uniform(i, 3) * (10 + customer_id % 190), 2) AS tx_amount,
        (uniform(i, 4) < 0.0084)::BIGINT AS tx_fraud
    FROM range({rows}) AS rows(i)
) TO $output (FORMAT parquet, COMPRESSION zstd)
"""
# A SQL window includes the later payments of the same customer and second. A stream has not seen them yet.
TIED = """
SELECT transaction_id FROM read_parquet($input) QUALIFY count(*) OVER (PARTITION BY customer_id, tx_datetime) > 1
"""


@dataclass
class Usage:
    wall: float
    cpu: float
    mib: float


def measure(command: list[str]) -> Usage:
    start = time.monotonic()
    _, status, usage = os.wait4(os.posix_spawnp(command[0], command, os.environ), 0)
    if status != 0:
        sys.exit(f"{command[0]} failed")
    unit = 1 << 20 if sys.platform == "darwin" else 1 << 10
    return Usage(time.monotonic() - start, usage.ru_utime + usage.ru_stime, usage.ru_maxrss / unit)


def sql(statements: str, **paths: Path) -> Usage:
    """Runs in a child process, because the peak memory of a later child would include that of this one."""
    code = "import duckdb, sys; duckdb.connect(config={'temp_directory': sys.argv[2]})"
    code += ".execute('SET enable_progress_bar = false').execute(sys.argv[1], dict(zip(sys.argv[3::2], sys.argv[4::2])))"
    spill = paths["output"].with_name("spill")
    pairs = [str(part) for pair in paths.items() for part in pair]
    return measure([sys.executable, "-c", code, statements, str(spill), *pairs])


def compare(source: Path, ours: Path, theirs: Path, tolerance: float = 1e-9) -> int:
    """Returns the number of rows, or exits if the outputs differ."""
    columns = duckdb.read_parquet(str(theirs)).columns
    differs = " OR ".join(f"(abs(a.{name} - b.{name}) <= {tolerance} * abs(b.{name})) IS NOT TRUE" for name in columns)
    result = ours.with_name("result.csv")
    sql(
        f"""COPY (SELECT count(*), (SELECT count(*) FROM read_parquet($input)), count(*) FILTER (({differs}) AND
            (a.transaction_id IS NULL OR b.transaction_id IS NULL OR a.transaction_id NOT IN ({TIED})))
        FROM read_parquet($ours) a FULL JOIN read_parquet($theirs) b ON a.transaction_id = b.transaction_id
        ) TO $output (HEADER false)""",
        input=source, ours=ours, theirs=theirs, output=result,
    )
    rows, expected, different = map(int, result.read_text().split(","))
    if rows != expected or different > 0:
        sys.exit(f"the outputs differ: {rows} rows for {expected} payments, {different} with other features")
    return rows


def run(name: str, source: Path, program: str, runs: int, directory: Path) -> None:
    ours, theirs = directory / "millstream.parquet", directory / "duckdb.parquet"
    source.read_bytes()  # Both read from the page cache.
    pairs = []
    for _ in range(runs):
        ours.unlink(missing_ok=True)
        pairs.append((measure([program, str(source), str(ours)]), sql(QUERY.read_text(), input=source, output=theirs)))
    rows = compare(source, ours, theirs)
    cells = []
    for usages in zip(*pairs):
        wall, cpu = statistics.median(u.wall for u in usages), statistics.median(u.cpu for u in usages)
        cells.append(f"{wall:.1f} s, {cpu:.1f} s CPU, {max(u.mib for u in usages):.0f} MiB")
    ratio = statistics.median(a.wall / b.wall for a, b in pairs)
    per_row = statistics.median(a.wall for a, _ in pairs) / rows * 1e6
    print(f"| {name} | {rows:,} | {' | '.join(cells)} | {ratio:.2f} | {per_row:.2f} |", flush=True)


def run_pairs(name: str, source: Path, programs: list[str], runs: int, directory: Path) -> None:
    """Runs two builds at once on one core, so that a change in the machine's speed affects both."""
    outputs = [directory / "millstream.parquet", directory / "other.parquet"]
    pinned = ["taskset", "-c", str(min(os.sched_getaffinity(0)))]
    pairs = []
    for _ in range(runs):
        source.read_bytes()
        for output in outputs:
            output.unlink(missing_ok=True)
        commands = [[*pinned, program, str(source), str(output)] for program, output in zip(programs, outputs)]
        with ThreadPoolExecutor(2) as pool:
            pairs.append(list(pool.map(measure, commands)))
    rows = compare(source, *outputs, tolerance=0)
    ratios = [ours.cpu / other.cpu for ours, other in pairs]
    ratio = f"{statistics.median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f})"
    costs = [f"{statistics.median(u.cpu for u in us) / rows * 1e6:.2f} µs, {max(u.mib for u in us):.0f} MiB" for us in zip(*pairs)]
    print(f"| {name} | {rows:,} | {' | '.join(costs)} | {ratio} |", flush=True)


def main() -> None:
    shapes = {"generated": (1, 1), "more-days": (10, 1), "more-cards": (1, 10)}
    parser = argparse.ArgumentParser(prog="cargo xtask bench replay", description=__doc__)
    parser.add_argument("program", help=argparse.SUPPRESS)
    parser.add_argument("--file", type=Path, help="also use this file, with the columns of the Handbook's data set")
    parser.add_argument("--inputs", nargs="*", choices=shapes, default=list(shapes), help="the generated inputs")
    parser.add_argument("--runs", type=int, default=3, help="the number of runs per input (default: 3)")
    parser.add_argument("--against", type=os.path.abspath, help="compare with this copy of card_features instead of DuckDB (Linux)")
    parser.add_argument("--seed", type=int, default=1)
    options = parser.parse_args()
    print(f"DuckDB {duckdb.__version__}, {os.cpu_count()} cores, medians of {options.runs}\n")
    if options.against:
        print("| Input | Rows | Millstream, CPU per row | Other build | Paired CPU ratio (range) |\n|---|---|---|---|---|")
    else:
        print("| Input | Rows | Millstream | DuckDB | Ratio of wall times | Our µs per row |\n|---|---|---|---|---|---|")

    def report(name: str, source: Path) -> None:
        if options.against:
            run_pairs(name, source, [options.program, options.against], options.runs, directory)
        else:
            run(name, source, options.program, options.runs, directory)

    with tempfile.TemporaryDirectory() as name:
        directory = Path(name)
        if options.file:
            report(options.file.name, options.file)
        for shape in options.inputs:
            days, cards = shapes[shape]
            source = directory / "input.parquet"
            sizes = dict(rows=ROWS * days * cards, days=DAYS * days, customers=CUSTOMERS * cards)
            sql(GENERATE.format(seed=options.seed, terminals=TERMINALS * cards, **sizes), output=source)
            report(shape, source)


if __name__ == "__main__":
    main()
