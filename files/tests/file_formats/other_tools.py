"""The steps of other_tools.rs that use pyarrow, DuckDB and Polars: `other_tools.py STEP DIRECTORY...`."""

import datetime as dt
import json
import math
import random
import sys
import uuid
from decimal import Decimal
from pathlib import Path

import duckdb
import polars as pl
import pyarrow as pa
import pyarrow.csv
import pyarrow.json
import pyarrow.parquet as pq

T = 1_741_084_200_000
PER_SECOND = {"s": 1, "ms": 10**3, "us": 10**6, "ns": 10**9}
# Spark wrote 290000-12-30T23:00Z to int96_from_spark.parquet, with an overflow that its reader reverses and pyarrow does not.
MISREAD_BY_PYARROW = {361_746_257_437_964_157: 9_089_380_393_200_000}


def plain(scalar):
    """Converts a value to what a `serde_json::Value` gets: times in milliseconds, and bytes as text if they are UTF-8."""
    kind = scalar.type
    if not scalar.is_valid:
        return None
    if isinstance(kind, pa.UuidType):
        return str(scalar.as_py())
    if pa.types.is_dictionary(kind) or isinstance(kind, pa.BaseExtensionType):
        return plain(scalar.value)
    if pa.types.is_timestamp(kind) or pa.types.is_time(kind):
        ms = scalar.value * 1000 // PER_SECOND[kind.unit]
        return MISREAD_BY_PYARROW.get(ms, ms)
    if pa.types.is_date32(kind):
        return scalar.value * 86_400_000
    if pa.types.is_duration(kind):
        return scalar.value
    if pa.types.is_map(kind):
        return {str(plain(entry[0])): plain(entry[1]) for entry in scalar.values}
    if pa.types.is_struct(kind):
        return {name: plain(value) for name, value in scalar.items()}
    if pa.types.is_nested(kind):
        return [plain(item) for item in scalar.values]
    value = scalar.as_py()
    if isinstance(value, bytes):
        try:
            return value.decode()
        except UnicodeDecodeError:
            return list(value)
    if isinstance(value, Decimal):
        return float(value) if kind.scale else int(value)
    return None if isinstance(value, float) and not math.isfinite(value) else value


def rows(table):
    return [dict(zip(table.column_names, map(plain, row))) for row in zip(*table.columns)]


def expect(name, found, expected):
    assert len(found) == len(expected), f"{name}: {len(found)} rows instead of {len(expected)}"
    for n, (row, expected_row) in enumerate(zip(found, expected)):
        assert row == expected_row, f"{name}, row {n}:\n{row} instead of\n{expected_row}"
    print(f"{name}: {len(found)} equal rows")


def write_types(directory):
    columns = {}
    for bits in (8, 16, 32, 64):
        columns[f"int{bits}"] = ([-(2 ** (bits - 1)), 2 ** (bits - 1) - 1], f"int{bits}")
        columns[f"uint{bits}"] = ([0, 2**bits - 1], f"uint{bits}")
    for unit, count in PER_SECOND.items():
        columns[f"local_{unit}"] = ([-1, T // 1000 * count + count - 1], pa.timestamp(unit))
    columns |= {
        "zoned": ([0, T * 1000], pa.timestamp("us", "Europe/Vienna")),
        "date": ([dt.date(1969, 12, 31), dt.date(2025, 3, 4)], "date32"),
        "time": ([dt.time(0), dt.time(23, 59, 59, 999_999)], pa.time64("us")),
        "bool": ([True, False], "bool"),
        "float32": ([0.1, -3e38], "float32"),
        "float64": ([5e-324, 1 / 3], "float64"),
        "not_finite": ([math.nan, -math.inf], "float64"),
        "cents": ([Decimal("-0.01"), Decimal("1234567.89")], pa.decimal128(9, 2)),
        "wide": ([Decimal("1e-10"), Decimal("12345678901234567890.5")], pa.decimal128(38, 10)),
        "text": (["", "007 é😀\n"], "string"),
        "category": (["AT", "AT"], pa.dictionary(pa.int32(), pa.string())),
        "bytes": ([b"abc", b"\xff\x00"], "binary"),
        "nothing": ([None, None], "null"),
        "lists": ([[], [[1, None], None]], pa.list_(pa.list_(pa.int32()))),
        "struct": ([{"at": T, "tags": ["a"]}, {}], pa.struct({"at": pa.timestamp("ms"), "tags": pa.list_(pa.string())})),
        "map": ([[], [("a", 1.5), ("b", None)]], pa.map_(pa.string(), pa.float64())),
    }
    table = pa.table({name: pa.array((values + [None]) * 50, kind) for name, (values, kind) in columns.items()})
    for codec in ("none", "snappy", "gzip", "lz4", "zstd"):
        pq.write_table(table, directory / f"pyarrow-{codec}.parquet", compression=codec, row_group_size=64)
    pq.write_table(table, directory / "pyarrow-v2.parquet", data_page_version="2.0", use_dictionary=False)
    pq.write_table(table, directory / "pyarrow-spark.parquet", flavor="spark", write_page_checksum=True)
    pq.write_table(table.slice(0, 0), directory / "pyarrow-empty.parquet")
    pl.from_arrow(table).write_parquet(directory / "polars.parquet")
    query = "SELECT *, uuid '00000000-0000-4000-8000-0000000000ff' AS id, '[1]'::JSON AS json FROM source"
    query = f"SELECT *, {{'n': 1, 'ids': [id], 'by_name': MAP {{'a': id}}}} AS nested_ids FROM ({query})"
    for version in ("V1", "V2"):
        target = directory / f"duckdb-{version}.parquet"
        duckdb.connect().register("source", table).sql(f"COPY ({query}) TO '{target}' (PARQUET_VERSION {version})")


def compare(directory, found):
    paths = sorted(directory.glob("*.parquet"))
    assert paths, f"{directory} has no Parquet files"
    for path in paths:
        table = pq.ParquetFile(path, coerce_int96_timestamp_unit="ms").read()
        expect(path.name, json.loads((found / path.name).read_bytes()), rows(table))


def flat():
    notes = ["plain", "a,b;c", 'say "é😀"', "two\nlines"]
    numbers = range(5_000)
    return pa.table({
        "id": [n - 7 for n in numbers],
        "at": pa.array([T + n * 1_001 for n in numbers], pa.timestamp("ms", "UTC")),
        "amount": [n / 7 if n % 5 != 4 else None for n in numbers],
        "fraud": [n % 2 == 0 if n >= 4_500 else None for n in numbers],
        "note": [notes[n % 4] for n in numbers],
    })


def write_flat(directory):
    table = flat()
    pq.write_table(table, directory / "pyarrow.parquet")
    pyarrow.csv.write_csv(table, directory / "pyarrow.csv")
    frame = pl.from_arrow(table)
    frame.write_parquet(directory / "polars.parquet")
    frame.write_csv(directory / "polars.csv")
    frame.write_csv(directory / "polars-excel.csv", separator=";", decimal_comma=True, include_bom=True, line_terminator="\r\n")
    frame.write_ndjson(directory / "polars.jsonl")
    database = duckdb.connect().register("source", table).execute("SET TimeZone = 'Asia/Kolkata'")
    for name in ("duckdb.parquet", "duckdb.csv", "duckdb.csv.gz", "duckdb.jsonl"):
        database.execute(f"COPY source TO '{directory / name}'")


def write_seeded(directory):
    """Writes the same random rows in several layouts, and as `expected` in JSON."""
    rng = random.Random(1)
    expected = [{
        "id": str(uuid.UUID(int=rng.getrandbits(128))),
        "shop": rng.choice(["a b", "x/é", "007", None]),
        "amount": rng.choice([None, rng.uniform(-9, 9), float(f"1e{rng.randint(-30, 30)}")]),
        "note": "".join(rng.choices('aé,;" \\\n', k=rng.randint(1, 6))),
    } for _ in range(500)]
    (directory / "expected").write_text(json.dumps(expected))
    start = dt.datetime(2025, 3, 4, 10, 30)
    times = [start + dt.timedelta(milliseconds=n * 600_001) for n in range(len(expected))]
    table = pa.Table.from_pylist([row | {"day": at.date(), "clock": at.time()} for row, at in zip(expected, times)])
    frame = pl.from_arrow(table)
    frame.write_csv(directory / "polars.csv")
    frame.write_ndjson(directory / "polars.jsonl")
    frame.write_parquet(directory / "polars-parts", partition_by="shop")
    table.to_pandas().to_csv(directory / "pandas.csv")
    table.to_pandas().to_parquet(directory / "pandas.parquet")
    layouts = {f"{kind}-parts": f"FORMAT {kind}, PARTITION_BY shop" for kind in ("csv", "parquet")}
    layouts |= {"duckdb.json": "FORMAT json", "backslash.csv": "HEADER false, ESCAPE '\\'"}
    database = duckdb.connect().register("source", table)
    for name, options in layouts.items():
        database.execute(f"COPY (SELECT * REPLACE (id::UUID AS id) FROM source) TO '{directory / name}' ({options})")


def tables(path):
    """Reads a file with each tool. Only Polars is configured to infer the types from all rows, instead of the first hundred."""
    yield "DuckDB", duckdb.sql(f"FROM '{path}'").to_arrow_table()
    if ".parquet" in path.suffixes:
        yield "pyarrow", pq.read_table(path)
        yield "Polars", pl.read_parquet(path).to_arrow()
    elif ".jsonl" in path.suffixes:
        yield "pyarrow", pyarrow.json.read_json(path)
        yield "Polars", pl.read_ndjson(path, infer_schema_length=None).to_arrow()
    else:
        delimiter = "\t" if path.suffix == ".tsv" else ","
        options = pyarrow.csv.ParseOptions(delimiter=delimiter, newlines_in_values=True)
        yield "pyarrow", pyarrow.csv.read_csv(path, parse_options=options)
        yield "Polars", pl.read_csv(path, separator=delimiter, try_parse_dates=True, infer_schema_length=None).to_arrow()


def read(directory):
    common = {"key": "k", "deleted": False, "never": None}
    expected = {
        "flat": rows(flat()),
        "empty": [],
        "nested": [
            common | {"time": T, "large": 1, "last": [], "pair": None},
            common | {"time": T + 1, "large": 2**64 - 1, "last": [-1, None], "pair": {"0": T, "1": "x"}},
        ],
    }
    for path in sorted(directory.iterdir()):
        for tool, table in tables(path):
            expect(f"{path.name} in {tool}", rows(table), expected[path.name.split(".")[0]])


STEPS = {"write-types": write_types, "compare": compare, "write-flat": write_flat, "write-seeded": write_seeded, "read": read}
STEPS[sys.argv[1]](*map(Path, sys.argv[2:]))
