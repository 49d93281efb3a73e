//! Maps requests to priority levels of the store. Pure.

use trireme_kv::{flow_control::PriorityLevel, limits::SMALL_RANGE_KEYS};

use super::{Role, Verb};

/// Returns the priority level of a request. `limit` is that of a list, 0 for none.
///
/// The cluster's own work comes first. User requests with a bounded size come next: single objects, pages, and the
/// start of a watch. All other work is bulk: large lists, the initial objects of a watch, and everything after the
/// first slice of a page.
#[must_use]
pub fn priority_level_of(role: Role, verb: Verb, limit: usize) -> PriorityLevel {
    match (role, verb) {
        // A node selects its pods among all.
        (Role::Node, Verb::List) => PriorityLevel::Bulk,
        (Role::Server | Role::Node | Role::System, _) => PriorityLevel::System,
        (Role::Admin | Role::User | Role::Anonymous, Verb::DeleteCollection) => PriorityLevel::Bulk,
        (Role::Admin | Role::User | Role::Anonymous, Verb::List) if !(1..=SMALL_RANGE_KEYS).contains(&limit) => {
            PriorityLevel::Bulk
        }
        (
            Role::Admin | Role::User | Role::Anonymous,
            Verb::Get | Verb::List | Verb::Watch | Verb::Create | Verb::Update | Verb::Patch | Verb::Delete,
        ) => PriorityLevel::Users,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_asks_for_what_decides() {
        for (role, verb, limit, level) in [
            (Role::Node, Verb::Get, 0, PriorityLevel::System),
            (Role::Node, Verb::Create, 0, PriorityLevel::System),
            (Role::Node, Verb::List, 1, PriorityLevel::Bulk),
            (Role::Server, Verb::List, 0, PriorityLevel::System),
            (Role::System, Verb::Update, 0, PriorityLevel::System),
            (Role::Admin, Verb::Get, 0, PriorityLevel::Users),
            (Role::User, Verb::Get, 0, PriorityLevel::Users),
            (Role::Admin, Verb::Watch, 0, PriorityLevel::Users),
            (Role::Admin, Verb::Patch, 0, PriorityLevel::Users),
            (Role::Admin, Verb::List, 1, PriorityLevel::Users),
            (Role::Admin, Verb::List, SMALL_RANGE_KEYS, PriorityLevel::Users),
            (Role::Admin, Verb::List, SMALL_RANGE_KEYS + 1, PriorityLevel::Bulk),
            (Role::Admin, Verb::List, 0, PriorityLevel::Bulk),
            (Role::Admin, Verb::DeleteCollection, 0, PriorityLevel::Bulk),
        ] {
            assert_eq!(priority_level_of(role, verb, limit), level, "{role:?} {verb:?} {limit}");
        }
    }
}
