//! An output never replaces, or adds to, the input of its replay.
use millstream::{prelude::*, replay::Replay};
use millstream_files::{FileInput, FileOutput};

use crate::support::{Folder, Payment};

const ROWS: &str = "card_id,at,amount,note\nann,2025-03-04T10:30:00Z,5,\nbob,2025-03-04T10:31:00Z,5000,\n";

fn replay(folder: &Folder, input: &str, output: &str) -> millstream::Result<()> {
    let builder = StreamsBuilder::exact();
    builder
        .stream(Consumed::topic("payments").with(StringSerde, json::<Payment>()))
        .filter(|_, payment| payment.amount > 1000.0)
        .to(Produced::topic("large").with(StringSerde, json::<Payment>()));
    let input = FileInput::<Payment>::open(folder.path(input)).key_column("card_id");
    let replay =
        Replay::new(&builder.build().unwrap()).output("large", FileOutput::<Payment>::create(folder.path(output)));
    replay.input("payments", input.time_column("at")).run().map(drop)
}

fn assert_refused(folder: &Folder, input: &str, output: &str) {
    let before = std::fs::read(folder.path(output)).ok();
    let outcome = format!("{:?}", replay(folder, input, output));
    assert!(
        outcome.contains("belongs to the input"),
        "{input} to {output}: {outcome}"
    );
    assert_eq!(std::fs::read(folder.path(output)).ok(), before);
}

#[test]
fn an_output_does_not_replace_or_join_an_input_of_its_replay() {
    let folder = Folder::new();
    folder.file("in/2025/a.csv", ROWS);
    for (input, output) in [
        ("in/2025/a.csv", "in/2025/a.csv"),
        ("in/2025/a.csv", "in/../in/2025/./a.csv"),
        ("in", "in/2025/a.csv"),
        ("in", "in/new.jsonl"),
        ("in/**/*.csv", "in/2025/a.csv"),
        ("in/../in/*/*.csv", "in/2025/new.csv"),
    ] {
        assert_refused(&folder, input, output);
    }
}

#[cfg(unix)]
#[test]
fn an_output_does_not_replace_an_input_through_a_link() {
    let folder = Folder::new();
    let file = folder.file("data/a.csv", ROWS);
    std::fs::create_dir(folder.path("in")).unwrap();
    std::os::unix::fs::symlink(file, folder.path("in/link.csv")).unwrap();
    std::os::unix::fs::symlink(folder.path("data"), folder.path("alias")).unwrap();
    for (input, output) in [
        ("data/a.csv", "in/link.csv"),
        ("in", "data/a.csv"),
        ("alias/*.csv", "data/new.csv"),
    ] {
        assert_refused(&folder, input, output);
    }
}

#[test]
fn an_output_beside_the_input_is_replaced() {
    for (input, output) in [
        ("in/a.csv", "in/large.csv"),
        ("in/*.csv", "in/large.tsv"),
        ("in/*.csv", "in/out/large.csv"),
        ("in", "in/_out/large.csv"),
        ("in", "in-large.csv"),
    ] {
        let folder = Folder::new();
        let (rows, large) = (folder.file("in/a.csv", ROWS), folder.file(output, "old"));
        replay(&folder, input, output).unwrap();
        assert!(std::fs::read_to_string(large).unwrap().contains("bob"));
        assert_eq!(std::fs::read_to_string(rows).unwrap(), ROWS);
    }
}
