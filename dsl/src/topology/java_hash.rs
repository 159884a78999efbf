//! Reproduces the iteration order of Java hash maps, which affects descriptions and search order.

/// Orders names as a `HashSet<String>` does. Java prints them in that order, and users compare the text in tests.
pub(super) fn java_set_order<S: AsRef<str>>(names: &[S]) -> Vec<&str> {
    let capacity = java_capacity(names.len());
    let mut sorted: Vec<&str> = names.iter().map(AsRef::as_ref).collect();
    sorted.sort_by_key(|name| java_bucket(name, capacity));
    sorted
}

/// Orders sets, and the names in them, as a `HashSet<Set<String>>` does.
pub(super) fn java_order_of_sets(sets: &[Vec<String>]) -> Vec<Vec<String>> {
    let capacity = java_capacity(sets.len());
    let hash = |set: &[String]| set.iter().fold(0_u32, |sum, name| sum.wrapping_add(java_hash(name)));
    let mut sorted: Vec<&Vec<String>> = sets.iter().collect();
    sorted.sort_by_key(|set| bucket(hash(set), capacity));
    let names = |set: &Vec<String>| java_set_order(set).into_iter().map(str::to_owned).collect();
    sorted.into_iter().map(names).collect()
}

/// Returns the indices of `topics` in the iteration order of a Java `HashMap<TopicPartition, _>` that holds partition 0
/// of each topic. Java fills that map from a map keyed by topic name, whose order decides ties within a bucket.
pub(crate) fn java_partition_order(topics: &[String]) -> Vec<usize> {
    let capacity = java_capacity(topics.len());
    let mut order: Vec<usize> = (0..topics.len()).collect();
    order.sort_by_key(|i| java_bucket(&topics[*i], capacity));
    // `TopicPartition.hashCode()` is `31 * (31 + partition) + topic.hashCode()`, and the partition is 0.
    order.sort_by_key(|i| bucket(java_hash(&topics[*i]).wrapping_add(31 * 31), capacity));
    order
}

/// Returns the number of buckets of a Java `HashMap` with this many entries.
pub(super) fn java_capacity(entries: usize) -> u32 {
    let mut capacity: u32 = 16;
    while entries as u64 * 4 > u64::from(capacity) * 3 {
        capacity *= 2;
    }
    capacity
}

pub(super) fn java_bucket(name: &str, capacity: u32) -> u32 {
    bucket(java_hash(name), capacity)
}

fn bucket(hash: u32, capacity: u32) -> u32 {
    (hash ^ (hash >> 16)) & (capacity - 1)
}

fn java_hash(name: &str) -> u32 {
    name.encode_utf16()
        .fold(0u32, |h, unit| h.wrapping_mul(31).wrapping_add(u32::from(unit)))
}
