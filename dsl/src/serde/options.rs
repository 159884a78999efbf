//! The serde setters that the option types share.

/// Generates `with`, `key_serde` and `value_serde` for options with `key` and `value` fields of type
/// `Option<SharedSerde<_>>`.
///
/// `$before` and `$after` are Rust code for the doc examples. Each example puts the call of its method between the two.
/// The code can use `builder`, the types `Key` and `Value`, and `stream`, a stream of these types without serdes.
macro_rules! serde_options {
    // The example code is defined here, so that compiler messages quote only one line of the invocation.
    (Consumed) => {
        serde_options!(@ Consumed, r#"builder.stream(Consumed::<Key, Value>::topic("pairs")"#, ").for_each(|_, _| ());");
    };
    (Grouped) => {
        serde_options!(@ Grouped, "stream.group_by_key_with(Grouped::new()", ").count();");
    };
    (Joined) => {
        serde_options!(
            @ Joined,
            r#"# let table = builder.table_with(Consumed::<Key, i64>::topic("rows").key_serde(json()), "rows");
stream.join_with(&table, |_, _, n| *n, Joined::new()"#,
            ");"
        );
    };
    (Keyed) => {
        serde_options!(@ Keyed, r#"let keyed = Keyed::<Key, Value>::named("state")"#, ";");
    };
    (Materialized) => {
        serde_options!(@ Materialized, r#"stream.to_table_with(Materialized::<Key, Value>::named("rows")"#, ");");
    };
    (Produced) => {
        serde_options!(@ Produced, r#"stream.to(Produced::topic("out")"#, ");");
    };
    (Repartitioned) => {
        serde_options!(
            @ Repartitioned,
            r#"stream.repartition_with(Repartitioned::named("spread")"#,
            ").for_each(|_, _| ());"
        );
    };
    (@ $options:ident, $before:literal, $after:literal) => {
        impl<K: 'static, V: 'static> $options<K, V> {
            /// Sets the key and value serdes, for types without a default serde or to use another format. A missing
            /// serde is a build error.
            ///
            /// ```
            /// # use millstream_dsl::{options::*, prelude::*};
            /// # type Key = (i64, i64);
            /// # type Value = Vec<i64>;
            /// # let builder = StreamsBuilder::exact();
            /// # let stream = builder.stream::<String, i64>("in").map(|_, n| ((*n, *n), vec![*n]));
            #[doc = concat!($before, ".with(json::<Key>(), json::<Value>())", $after)]
            /// assert!(builder.build().is_ok(), "pairs and lists have no default serde");
            /// ```
            #[must_use]
            pub fn with(
                self,
                key: impl crate::serde::Serde<K> + 'static,
                value: impl crate::serde::Serde<V> + 'static,
            ) -> Self {
                self.key_serde(key).value_serde(value)
            }
            /// Sets the key serde. Default: the upstream serde, or else the type's or the application's default.
            ///
            /// ```
            /// # use millstream_dsl::{options::*, prelude::*};
            /// # type Key = (i64, i64);
            /// # type Value = i64;
            /// # let builder = StreamsBuilder::exact();
            /// # let stream = builder.stream::<String, i64>("in").map(|_, n| ((*n, *n), *n));
            #[doc = concat!($before, ".key_serde(json::<Key>())", $after)]
            /// assert!(builder.build().is_ok(), "numbers have a default serde, pairs have none");
            /// ```
            #[doc(alias = "keySerde")]
            #[doc(alias = "withKeySerde")]
            #[must_use]
            pub fn key_serde(mut self, serde: impl crate::serde::Serde<K> + 'static) -> Self {
                self.key = Some(std::sync::Arc::new(serde));
                self
            }
            /// Sets the value serde. Default: the upstream serde, or else the type's or the application's default.
            ///
            /// ```
            /// # use millstream_dsl::{options::*, prelude::*};
            /// # type Key = String;
            /// # type Value = Vec<i64>;
            /// # let builder = StreamsBuilder::exact();
            /// # let stream = builder.stream::<String, i64>("in").map(|key, n| (key.clone(), vec![*n]));
            #[doc = concat!($before, ".value_serde(json::<Value>())", $after)]
            /// assert!(builder.build().is_ok(), "text has a default serde, lists have none");
            /// ```
            #[doc(alias = "valueSerde")]
            #[doc(alias = "withValueSerde")]
            #[must_use]
            pub fn value_serde(mut self, serde: impl crate::serde::Serde<V> + 'static) -> Self {
                self.value = Some(std::sync::Arc::new(serde));
                self
            }
        }
    };
}
pub(crate) use serde_options;
