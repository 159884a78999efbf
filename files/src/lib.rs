//! CSV, JSON Lines and Parquet files for replays and warm starts.
