//! The stages of an ordered source partition. Each has private fields, and knows neither another stage nor its owner.

pub(super) mod counted;
pub(super) mod delays;
pub(super) mod feed;
pub(super) mod journal;
pub(super) mod scan;
pub(super) mod sorter;
pub(super) mod warnings;
pub(super) mod watermark;
