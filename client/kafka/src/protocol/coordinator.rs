//! FindCoordinator for a single key. Version 4 and later wrap the key in a list.
pub(crate) use kafka_protocol::messages::{
    FindCoordinatorRequest as Request, FindCoordinatorResponse as Response,
    find_coordinator_response::Coordinator as CoordinatorInfo,
};

use super::text;

pub(crate) const VERSIONS: (i16, i16) = (3, 4);
const FIRST_VERSION_WITH_LISTS: i16 = 4;
/// The key type of a group.
pub(crate) const GROUP: i8 = 0;
/// The key type of a transactional ID.
pub(crate) const TRANSACTION: i8 = 1;

pub(crate) fn request(version: i16, key_type: i8, key: &str) -> Request {
    let request = Request::default().with_key_type(key_type);
    match version >= FIRST_VERSION_WITH_LISTS {
        true => request.with_coordinator_keys(vec![text(key)]),
        false => request.with_key(text(key)),
    }
}

/// Returns the coordinator in a response of any version, or `None` if it lists none.
pub(crate) fn from_response(version: i16, response: Response) -> Option<CoordinatorInfo> {
    if version >= FIRST_VERSION_WITH_LISTS {
        return response.coordinators.into_iter().next();
    }
    let only = CoordinatorInfo::default()
        .with_node_id(response.node_id)
        .with_host(response.host)
        .with_port(response.port)
        .with_error_code(response.error_code)
        .with_error_message(response.error_message);
    Some(only)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::round_trip;

    #[test]
    fn lookup_round_trips_in_each_version() {
        for version in 3..=6 {
            let read = round_trip(&request(version, 1, "key"), version);
            let keys = read.coordinator_keys.iter().chain([&read.key]);
            assert_eq!(keys.filter(|key| **key == *"key").count(), 1, "{version}");
            assert_eq!(read.key_type, 1);

            let here = CoordinatorInfo::default()
                .with_node_id(7.into())
                .with_host(text("host"))
                .with_port(9092);
            let response = match version {
                3 => Response::default()
                    .with_node_id(here.node_id)
                    .with_host(here.host.clone())
                    .with_port(here.port),
                _ => Response::default().with_coordinators(vec![here.clone()]),
            };
            let read = from_response(version, round_trip(&response, version));
            assert_eq!(
                read.map(|c| (c.node_id, c.host, c.port)),
                Some((here.node_id, here.host, here.port))
            );
        }
        assert_eq!(from_response(4, Response::default()), None);
        let refused = from_response(3, Response::default().with_error_code(15));
        assert_eq!(refused.map(|c| c.error_code), Some(15));
    }
}
