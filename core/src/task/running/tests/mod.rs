//! Tests the path of a source record through a whole [`Task`](super::Task).

mod fixture;
mod scenarios;
mod seeded;
