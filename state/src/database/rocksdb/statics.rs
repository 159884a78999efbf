//! RocksDB's static objects, which `exit` destroys in the reverse order of their creation.
use rocksdb::{DB, Env, Error, Options, properties};

/// Creates RocksDB's static objects, so that they outlive an exit hook that is registered afterwards.
///
/// RocksDB creates most of them on first use. This function therefore opens, flushes, compacts and describes a
/// database in memory.
pub fn initialize_rocksdb() {
    let result = exercise_database();
    debug_assert!(result.is_ok(), "{result:?}");
}

fn exercise_database() -> Result<(), Error> {
    let mut options = Options::default();
    options.set_env(&Env::mem_env()?);
    options.create_if_missing(true);
    // The `rocksdb` crate creates the directory on disk unless it exists. RocksDB needs an absolute path other than `/`.
    let database = DB::open(&options, "/.")?;
    // A single file would be moved to the next level without being read.
    for _ in 0..2 {
        database.put([0], [0])?;
        database.flush()?;
    }
    database.compact_range(None::<&[u8]>, None::<&[u8]>);
    database.property_value(properties::STATS).map(drop)
}
