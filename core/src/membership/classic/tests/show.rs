//! Formats actions for scripts and failure messages.
use super::leader::tasks;
use crate::{
    cluster::internal::{TaskLists, classic::ClassicIdentity},
    membership::classic::ClassicAction,
};

fn show_identity(identity: &ClassicIdentity) -> String {
    match identity.member_id.trim_start_matches('0') {
        "" => format!("new {}", identity.generation),
        id => format!("{} {}", id.replace("0000", ""), identity.generation),
    }
}

fn list(lists: &TaskLists) -> String {
    let standbys = lists.standby.len() + lists.warmup.len();
    let standbys = if standbys > 0 {
        format!(" and {standbys} copies")
    } else {
        String::new()
    };
    format!("{:?}{standbys}", tasks(lists).into_iter().collect::<Vec<_>>())
}

pub(super) fn show(action: &ClassicAction) -> String {
    match action {
        ClassicAction::Join { identity, owned } => format!("join {} {}", show_identity(identity), list(owned)),
        ClassicAction::Sync(sync) if sync.assignments.is_empty() => format!("sync {}", show_identity(&sync.identity)),
        ClassicAction::Sync(sync) => format!("sync {} with {}", show_identity(&sync.identity), sync.assignments.len()),
        ClassicAction::Beat(identity) => format!("beat {}", show_identity(identity)),
        ClassicAction::Leave(identity) => format!("leave {}", show_identity(identity)),
        ClassicAction::Plan(group) => format!("PLAN {} for {}", group.generation, group.members.len()),
        ClassicAction::Revoke(lists) => format!("REVOKE {}", list(lists)),
        ClassicAction::Assign(lists) => format!("ASSIGN {}", list(lists)),
        ClassicAction::Lost => "LOST".into(),
        ClassicAction::Fatal(error) => format!("FATAL {error}"),
        ClassicAction::Left => "LEFT".into(),
    }
}
