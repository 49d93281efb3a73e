//! Query parameters of operations.

/// A query parameter.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Parameter {
    pub(super) name: &'static str,
    /// `string`, `integer` or `boolean`.
    pub(super) kind: &'static str,
    /// Description for users.
    pub(super) description: &'static str,
}

/// Names of parameters in [`ALL`].
pub(super) type Names = &'static [&'static str];

/// Parameters of every operation, listed at its path.
pub(super) const OF_PATHS: Names = &["pretty"];

/// Parameters of lists and watches.
pub(super) const LIST: Names = &[
    "allowWatchBookmarks",
    "continue",
    "fieldSelector",
    "labelSelector",
    "limit",
    "resourceVersion",
    "resourceVersionMatch",
    "sendInitialEvents",
    "timeoutSeconds",
    "watch",
];

/// Parameters of creates and updates.
pub(super) const WRITE: Names = &["dryRun", "fieldManager", "fieldValidation"];

/// Parameters of patches.
pub(super) const PATCH: Names = &["dryRun", "fieldManager", "fieldValidation", "force"];

/// Parameters of deletions.
pub(super) const DELETE: Names = &[
    "dryRun",
    "gracePeriodSeconds",
    "ignoreStoreReadErrorWithClusterBreakingPotential",
    "orphanDependents",
    "propagationPolicy",
];

/// Parameters of collection deletions.
pub(super) const DELETE_COLLECTION: Names = &[
    "continue",
    "dryRun",
    "fieldSelector",
    "gracePeriodSeconds",
    "ignoreStoreReadErrorWithClusterBreakingPotential",
    "labelSelector",
    "limit",
    "orphanDependents",
    "propagationPolicy",
    "resourceVersion",
    "resourceVersionMatch",
    "sendInitialEvents",
    "timeoutSeconds",
];

/// Returns the parameters of reading or connecting to a subresource.
pub(super) fn of_subresource(name: &str) -> Names {
    match name {
        "log" => &[
            "container",
            "follow",
            "insecureSkipTLSVerifyBackend",
            "limitBytes",
            "previous",
            "sinceSeconds",
            "stream",
            "tailLines",
            "timestamps",
        ],
        "exec" => &["command", "container", "stderr", "stdin", "stdout", "tty"],
        "attach" => &["container", "stderr", "stdin", "stdout", "tty"],
        "portforward" => &["ports"],
        "proxy" => &["path"],
        _ => &[],
    }
}

const fn text(name: &'static str, description: &'static str) -> Parameter {
    Parameter {
        name,
        kind: "string",
        description,
    }
}

const fn number(name: &'static str, description: &'static str) -> Parameter {
    Parameter {
        name,
        kind: "integer",
        description,
    }
}

const fn flag(name: &'static str, description: &'static str) -> Parameter {
    Parameter {
        name,
        kind: "boolean",
        description,
    }
}

/// All parameters, sorted by name.
pub(super) const ALL: &[Parameter] = &[
    flag(
        "allowWatchBookmarks",
        "Watches also send bookmarks, which tell how far they have come.",
    ),
    text("command", "One word of the command to run; repeat it for each."),
    text("container", "The container; may be left out if there is one only."),
    text("continue", "The token of the page before, to get the next one."),
    text("dryRun", "`All` does everything but keep the change."),
    text("fieldManager", "Name of the writer, for the ownership of fields."),
    text("fieldSelector", "Only objects whose fields have these values."),
    text(
        "fieldValidation",
        "Handling of unknown and repeated fields: `Ignore`, `Warn` or `Strict`, which refuses the request.",
    ),
    flag("follow", "Goes on with what is logged from now on."),
    flag(
        "force",
        "Takes over fields that others own. For server-side apply only.",
    ),
    number(
        "gracePeriodSeconds",
        "Seconds the object has to end by itself; 0 removes it at once.",
    ),
    flag(
        "ignoreStoreReadErrorWithClusterBreakingPotential",
        "Deletes even an object that cannot be decoded any more, skipping finalizers.",
    ),
    flag(
        "insecureSkipTLSVerifyBackend",
        "Takes the log from a node that cannot prove who it is.",
    ),
    text("labelSelector", "Only objects whose labels match."),
    number(
        "limit",
        "The most objects in one answer; the answer then tells how to go on.",
    ),
    number("limitBytes", "The most bytes of the log."),
    flag(
        "orphanDependents",
        "Old form of `propagationPolicy`: true for `Orphan`, false for `Background`.",
    ),
    text("path", "The path on the other server."),
    number("ports", "The ports to forward."),
    text("pretty", "`true` indents the answer."),
    flag("previous", "The log of the container's run before this one."),
    text(
        "propagationPolicy",
        "Policy for owned objects: `Orphan`, `Background` or `Foreground`.",
    ),
    text(
        "resourceVersion",
        "The revision that the answer must show, or after which a watch begins.",
    ),
    text(
        "resourceVersionMatch",
        "Meaning of `resourceVersion` in lists: `NotOlderThan` or `Exact`.",
    ),
    flag("sendInitialEvents", "Watches begin with the objects that there are."),
    number("sinceSeconds", "Only what was logged in these last seconds."),
    flag("stderr", "Sends what the command writes to its standard error."),
    flag("stdin", "Passes on input to the command."),
    flag("stdout", "Sends what the command writes to its standard output."),
    text("stream", "Output of the container: `All`, `Stdout` or `Stderr`."),
    number("tailLines", "Only so many lines from the end."),
    number(
        "timeoutSeconds",
        "Ends a list or watch after so many seconds, whatever happens.",
    ),
    flag("timestamps", "Begins each line with its time."),
    flag("tty", "Gives the command a terminal."),
    flag("watch", "Streams the changes of the objects instead of listing them."),
];

/// Returns a parameter by name.
///
/// # Panics
/// If the name is unknown. A test checks all lists in this file.
pub(super) fn by_name(name: &str) -> &'static Parameter {
    ALL.iter()
        .find(|parameter| parameter.name == name)
        .expect("every parameter that is named is described")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_parameter_is_described_once() {
        assert!(ALL.iter().map(|parameter| parameter.name).is_sorted());
        let subresources = ["log", "exec", "attach", "portforward", "proxy"].map(of_subresource);
        let lists = [OF_PATHS, LIST, WRITE, PATCH, DELETE, DELETE_COLLECTION];
        for name in lists.iter().chain(&subresources).copied().flatten() {
            assert_eq!(&by_name(name).name, name);
        }
    }
}
