//! Corrupt files cause errors, and never a panic or an endless loop.
use millstream_files::FileInput;
use serde_json::Value;

use crate::{fuzz::decode_everything, support::*};

fn decode(corpus: &str, name: &str) {
    let folder = Folder::new();
    decode_everything(corpus, |bytes| {
        read(folder.payments(name, bytes));
        read(FileInput::<Value>::open(folder.path(name)).time_column("at"));
    });
}

#[test]
fn json_lines_decoder_survives_corruption() {
    decode("file-json-lines", "f.jsonl");
}

mod extended {
    #[test]
    fn csv_decoder_survives_corruption() {
        super::decode("file-csv", "f.csv");
    }

    #[cfg(feature = "parquet")]
    #[test]
    fn parquet_decoder_survives_corruption() {
        super::decode("file-parquet", "f.parquet");
    }
}
