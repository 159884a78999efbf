//! Filtering and mapping in one step.
use crate::{
    stream::{KStream, Named},
    topology::Operator,
};

impl<K: 'static, V: 'static> KStream<K, V> {
    /// Maps each record to a new key and value, or drops it on `None`. The next grouping or join repartitions the
    /// stream.
    ///
    /// For a name or a fallible function, use a form of [`flat_map`](Self::flat_map), which also accepts an `Option`.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// let owners = builder.stream::<String, Option<String>>("owners");
    /// owners.filter_map(|card, owner| Some((owner.clone()?, card.clone()))).to("cards");
    /// assert!(builder.build().is_ok());
    /// ```
    #[must_use]
    #[track_caller]
    pub fn filter_map<K2: 'static, V2: 'static>(
        &self,
        function: impl Fn(&K, &V) -> Option<(K2, V2)> + Send + Sync + 'static,
    ) -> KStream<K2, V2> {
        self.flat_map(function)
    }

    /// Maps each value and keeps its key, or drops the record on `None`.
    ///
    /// ```
    /// # use millstream_dsl::internal::millstream;
    /// use millstream::prelude::*;
    /// let builder = StreamsBuilder::exact();
    /// builder.stream::<String, String>("text").filter_map_values(|text| text.parse::<i64>().ok()).to("numbers");
    /// assert!(builder.build().is_ok());
    /// ```
    #[must_use]
    #[track_caller]
    pub fn filter_map_values<V2: 'static>(
        &self,
        function: impl Fn(&V) -> Option<V2> + Send + Sync + 'static,
    ) -> KStream<K, V2> {
        let function = move |_: &K, value: &V| Ok(function(value));
        self.add_flat_map_values(Operator::filter_map_values(), function, &Named::default())
    }
}
