//! Settings that affect the structure of a topology, and are therefore needed at build time.
use millstream_state::StoreBackend;

/// The optimizations that `build` applies to the logical graph. Kafka Streams: `topology.optimization`.
///
/// They change nodes, stores and internal topics, so keep the setting once an application has state. Default: none, as
/// in Kafka Streams.
#[doc(alias = "topology.optimization")]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Optimizations {
    /// A table read from a topic uses that topic as the changelog of its store.
    ///
    /// Restoration reads the source up to the committed offset, and runs the table's deserializers, timestamp extractor
    /// and store serdes. It forwards nothing. Error handlers are called again but write no dead letters. With
    /// `LogAndFail`, an unreadable record stops restoration.
    ///
    /// - Records that `OffsetReset::Latest`, `ByDuration` or a manual offset change skipped are restored too.
    /// - With `TimestampExtractor::WallClock`, restored rows get the record's timestamp.
    /// - A read-only store is restored through its processor, which sees an empty store at the start of each batch.
    ///
    /// Standby replicas also follow the source up to the committed offset. In a streams group, the broker assigns them
    /// only to sub-topologies that have a changelog topic. Start-up warns about this.
    ///
    /// When the option is switched off, each task writes its rows to the new changelog before it processes input, and
    /// starts over if interrupted. Ten aborts, for example because a row exceeds `max.message.bytes`, end in a
    /// `Production` error.
    ///
    /// When it is switched on, the store is restored from the source, and the old changelog can then be deleted. If
    /// retention has deleted source records, the instance stops with `TopologyChanged`, unless `topology_changes` is
    /// `Always`.
    #[doc(alias = "reuse.ktable.source.topics")]
    pub reuse_table_source_topics: bool,
    /// Repartition topics downstream of the same key change are merged.
    #[doc(alias = "merge.repartition.topics")]
    pub merge_repartition_topics: bool,
    /// A stream joined with itself has one store instead of two.
    #[doc(alias = "single.store.self.join")]
    pub single_store_self_join: bool,
}
impl Optimizations {
    /// No optimizations.
    pub const NONE: Self = Self {
        reuse_table_source_topics: false,
        merge_repartition_topics: false,
        single_store_self_join: false,
    };
    /// All optimizations.
    pub const ALL: Self = Self {
        reuse_table_source_topics: true,
        merge_repartition_topics: true,
        single_store_self_join: true,
    };
    /// Parses the Kafka Streams setting: `none`, `all`, or a comma-separated list of names.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// use millstream::dsl::topology::Optimizations;
    /// let two = Optimizations::parse("merge.repartition.topics, single.store.self.join")?;
    /// assert!(two.merge_repartition_topics && !two.reuse_table_source_topics);
    /// assert_eq!(Optimizations::parse("all")?, Optimizations::ALL);
    /// assert_eq!(Optimizations::parse("most").unwrap_err(), "there is no topology optimization `most`");
    /// # Ok::<(), String>(())
    /// ```
    ///
    /// # Errors
    /// Fails if a name is unknown, or if `none` or `all` is combined with other names.
    pub fn parse(text: &str) -> Result<Self, String> {
        match text.trim() {
            "none" => return Ok(Self::NONE),
            "all" => return Ok(Self::ALL),
            _ => {}
        }
        let mut found = Self::NONE;
        for name in text.split(',').map(str::trim) {
            match name {
                "reuse.ktable.source.topics" => found.reuse_table_source_topics = true,
                "merge.repartition.topics" => found.merge_repartition_topics = true,
                "single.store.self.join" => found.single_store_self_join = true,
                "none" | "all" => return Err(format!("`{name}` cannot stand beside other topology optimizations")),
                other => return Err(format!("there is no topology optimization `{other}`")),
            }
        }
        Ok(found)
    }
}

/// The version of the instances that still run during a rolling upgrade. Kafka Streams: `upgrade.from`.
///
/// Internal topics are written in that version's format. All formats are always readable.
#[doc(alias = "upgrade.from")]
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct UpgradeFrom {
    /// The major version.
    pub major: u32,
    /// The minor version.
    pub minor: u32,
}
impl UpgradeFrom {
    /// Parses a version such as `3.4`.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// use millstream::dsl::topology::UpgradeFrom;
    /// assert_eq!(UpgradeFrom::parse("3.4"), Ok(UpgradeFrom { major: 3, minor: 4 }));
    /// assert!(UpgradeFrom::parse("3").is_err());
    /// ```
    ///
    /// # Errors
    /// Fails if the text is not of the form `MAJOR.MINOR`.
    pub fn parse(text: &str) -> Result<Self, String> {
        let invalid_version_error = || format!("`{text}` is not a version like `3.4`");
        let (major, minor) = text.split_once('.').ok_or_else(invalid_version_error)?;
        Ok(Self {
            major: major.parse().map_err(|_| invalid_version_error())?,
            minor: minor.parse().map_err(|_| invalid_version_error())?,
        })
    }
    /// Whether this version reads the old and new value of a grouped table from one record, as 3.5 and later do.
    pub(crate) fn knows_combined_changes(self) -> bool {
        self >= Self { major: 3, minor: 5 }
    }
}

/// The row format of tables and aggregations. Kafka Streams: `dsl.store.format`.
#[doc(alias = "dsl.store.format")]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum StoreFormat {
    /// Value and timestamp.
    #[default]
    Default,
    /// Value, timestamp and headers. Deletions then carry the headers of their record to the changelog.
    Headers,
}

/// Settings for building a topology. Kafka Streams: `TopologyConfig`.
///
/// ```
/// # use millstream_dsl::internal::millstream;
/// use millstream::prelude::*;
/// let config = TopologyConfig { optimizations: Optimizations::ALL, ..TopologyConfig::default() };
/// let builder = StreamsBuilder::like_kafka_streams_with_config(config);
/// let by_length = builder.stream::<String, String>("words").select_key(|_, word| word.len() as i64);
/// by_length.group_by_key().count().to_stream().to("counts");
/// by_length.group_by_key().reduce(|all, word| all + word).to_stream().to("texts");
/// // One repartition topic for both, with one sub-topology on each side.
/// assert_eq!(builder.build()?.subtopologies().len(), 2);
/// # Ok::<(), BuildError>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopologyConfig {
    /// Rewrites of the logical graph.
    pub optimizations: Optimizations,
    /// Makes `build` reject generated names for stores and internal topics. Default: false.
    #[doc(alias = "ensure.explicit.internal.resource.naming")]
    pub require_explicit_names: bool,
    /// The backend of tables and joins that do not specify one. Default: persistent.
    #[doc(alias = "dsl.store.suppliers.class")]
    #[doc(alias = "default.dsl.store")]
    pub default_backend: StoreBackend,
    /// The row format of tables and aggregations.
    pub store_format: StoreFormat,
    /// The version of instances that still run during a rolling upgrade. Default: none.
    pub upgrade_from: Option<UpgradeFrom>,
}
impl Default for TopologyConfig {
    fn default() -> Self {
        Self {
            optimizations: Optimizations::NONE,
            require_explicit_names: false,
            default_backend: StoreBackend::Persistent,
            store_format: StoreFormat::Default,
            upgrade_from: None,
        }
    }
}
