//! Stable ids of all errors. `trireme errors` and `docs/ERRORS.md` are made from this list.
//!
//! Scripts rely on the ids: add new ones, but never rename one.

use crate::exit::Exit;

/// Defines the ids. Each has a variant, a name, an exit code, a cause and a remedy.
macro_rules! error_ids {
    ($($variant:ident, $name:literal, $exit:ident, $cause:literal, $remedy:literal;)+) => {
        /// Id of an error.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum ErrorId {
            $(#[doc = $cause] $variant,)+
        }

        impl ErrorId {
            /// All ids, ordered by exit code. The first of each code is the general one.
            pub const ALL: &'static [Self] = &[$(Self::$variant,)+];

            /// Returns the id's documentation.
            pub fn entry(self) -> Entry {
                match self {
                    $(Self::$variant => Entry { name: $name, exit: Exit::$exit, cause: $cause, remedy: $remedy },)+
                }
            }
        }
    };
}

/// Documentation of an id.
#[derive(Debug, Clone, Copy)]
pub struct Entry {
    /// Stable name, such as `NOT_FOUND`.
    pub name: &'static str,
    /// Exit code of the process.
    pub exit: Exit,
    /// What causes the error.
    pub cause: &'static str,
    pub(crate) remedy: &'static str,
}

error_ids! {
    Failed, "FAILED", Other,
        "The command failed for a reason that has no id of its own.",
        "Read the message. Run the command again with `-v` to see all causes.";
    VersionMismatch, "VERSION_MISMATCH", Other,
        "The program cannot read a server's response.",
        "Compare the versions with `trireme version`, and use the program of the servers' version.";
    NoMetrics, "NO_METRICS", Other,
        "No node has reported the requested usage yet.",
        "Nodes report about 10 s after a container starts. If nothing comes, see `trireme get nodes`.";
    Usage, "USAGE", Usage,
        "The command line is invalid.",
        "Run the command with `--help` for its flags and for examples.";
    VerbNotSupported, "VERB_NOT_SUPPORTED", Usage,
        "The kind does not support this action.",
        "`trireme api-resources -o wide` lists the verbs of each kind.";
    Timeout, "TIMEOUT", Timeout,
        "A wait ended before its condition was true. The cluster goes on working.",
        "`trireme why TYPE/NAME` tells what the object waits for. Pass a longer `--timeout` if it only needs time.";
    NotFound, "NOT_FOUND", NotFound,
        "The object, or the named part of it, does not exist.",
        "Check the name and the namespace. `trireme history TYPE/NAME` shows a recent deletion, and `trireme undo` reverts it.";
    UnknownKind, "UNKNOWN_KIND", NotFound,
        "The cluster serves no such kind.",
        "`trireme api-resources` lists the kinds. Apply the definition of a custom kind before its objects.";
    NoHistory, "NO_HISTORY", NotFound,
        "The store no longer has the wanted version of the object, or never had it.",
        "Take the object from a backup. `trireme cluster settings history-min-age=24h` keeps more from now on.";
    Conflict, "CONFLICT", Conflict,
        "The present state does not permit the change.",
        "Read the message, which names the obstacle. `trireme describe` shows the object.";
    AlreadyExists, "ALREADY_EXISTS", Conflict,
        "An object with this name exists.",
        "Change it with `trireme apply`, or choose another name.";
    ObjectChanged, "OBJECT_CHANGED", Conflict,
        "Another client changed the object after this command had read it.",
        "Read the object again and repeat the change. `trireme history TYPE/NAME` shows the other change.";
    RevisionExpired, "REVISION_EXPIRED", Conflict,
        "The request names a revision that the store has compacted.",
        "Start again without the old resource version.";
    NothingToUndo, "NOTHING_TO_UNDO", Conflict,
        "The last change cannot be reverted: it created the object, or the deletion is still under way.",
        "Delete a new object with `trireme delete`. `trireme why` tells what holds up a deletion.";
    SettingsDiffer, "SETTINGS_DIFFER", Conflict,
        "A server tried to join with other values for settings that all servers share.",
        "Leave the named flags out: the server then takes the cluster's values. `trireme cluster settings` shows and changes them.";
    Invalid, "INVALID", Invalid,
        "The input or the object is invalid.",
        "Correct the named field. `trireme explain TYPE.FIELD` documents it.";
    UnknownField, "UNKNOWN_FIELD", Invalid,
        "A manifest has a field that its kind does not have.",
        "Correct the spelling or the indentation. `--validate=warn` ignores the field.";
    TooLarge, "TOO_LARGE", Invalid,
        "The object is larger than the servers accept.",
        "Split it, or keep large data in a volume.";
    ConfigInvalid, "CONFIG_INVALID", Invalid,
        "The configuration file of the server or agent has a mistake.",
        "Correct the named setting, and run `trireme config check`.";
    KubeconfigInvalid, "KUBECONFIG_INVALID", Invalid,
        "The kubeconfig file is damaged, or lacks a context, cluster or user.",
        "`trireme config view` shows it. `trireme cluster kubeconfig --data-dir DIR` on a server makes a new one.";
    Forbidden, "FORBIDDEN", Forbidden,
        "The user may not do this, or a policy refuses the object.",
        "`trireme auth can-i --list` shows your permissions, and `trireme who-can` shows other users who have one.";
    Unauthenticated, "UNAUTHENTICATED", Forbidden,
        "The credentials are missing, invalid or expired.",
        "Ask an administrator for a new kubeconfig, or make one on a server with `trireme cluster kubeconfig --data-dir DIR`.";
    Untrusted, "UNTRUSTED", Forbidden,
        "The program and the server do not trust each other's certificate.",
        "Check that the kubeconfig belongs to this cluster, and that the clocks are right. After `trireme cluster rotate-ca`, fetch a new kubeconfig.";
    JoinRefused, "JOIN_REFUSED", Forbidden,
        "The cluster refused a new server or node because of its token or its name.",
        "Create a token for the right role with `trireme token create --role ROLE`, or choose another `--name`.";
    Unavailable, "UNAVAILABLE", Unavailable,
        "The cluster cannot serve the request at present. Nothing was changed.",
        "Try again. If it lasts, see `trireme cluster status`.";
    Unreachable, "UNREACHABLE", Unavailable,
        "No server accepts a connection. Nothing was changed.",
        "Check the addresses in the kubeconfig, the firewall, and `systemctl status trireme-server` on the servers.";
    NoQuorum, "NO_QUORUM", Unavailable,
        "Too few servers answer to elect a leader. Nothing was changed.",
        "Start the servers that are down. If most are lost for good, see `trireme cluster recover --help`.";
    Overloaded, "OVERLOADED", Unavailable,
        "The server has more requests than it admits, or a disruption budget forbids an eviction.",
        "Try again later. `trireme cluster status -o json` shows the load of each priority level.";
    UnknownOutcome, "UNKNOWN_OUTCOME", UnknownOutcome,
        "The request was sent, but no response came. The change may have been made.",
        "Check with `trireme get` or `trireme history` before you repeat it.";
    Local, "LOCAL", Local,
        "A file, port or process on this machine prevents the command.",
        "Read the message, which names it. Commands for servers and agents usually need root.";
    NoKubeconfig, "NO_KUBECONFIG", Local,
        "The program found no kubeconfig file that it can use.",
        "Set `KUBECONFIG`. On a server, the file is `/var/lib/trireme/admin.kubeconfig`.";
    PortInUse, "PORT_IN_USE", Local,
        "A port cannot be opened, usually because another process listens on it.",
        "`ss --listening --tcp --processes` shows the process. Stop it, or choose another port.";
    DataDirInUse, "DATA_DIR_IN_USE", Local,
        "Another agent runs with this data directory.",
        "Stop it, or pass another `--data-dir`.";
    MachineNotReady, "MACHINE_NOT_READY", Local,
        "This machine lacks something that a server or an agent needs.",
        "`trireme install check` lists each finding with its remedy.";
    WrongCluster, "WRONG_CLUSTER", WrongCluster,
        "The server, the data directory or the token belongs to another cluster.",
        "Check `--join`, `--token` and `--data-dir`. Never give one data directory to two clusters.";
}

/// Reasons in a `Status` of the API, with their ids.
const REASONS: [(&str, ErrorId); 15] = [
    ("AlreadyExists", ErrorId::AlreadyExists),
    ("BadRequest", ErrorId::Invalid),
    ("Conflict", ErrorId::Conflict),
    ("Expired", ErrorId::RevisionExpired),
    ("Forbidden", ErrorId::Forbidden),
    ("Gone", ErrorId::RevisionExpired),
    ("Invalid", ErrorId::Invalid),
    ("MethodNotAllowed", ErrorId::VerbNotSupported),
    ("NotFound", ErrorId::NotFound),
    ("RequestEntityTooLarge", ErrorId::TooLarge),
    ("ServerTimeout", ErrorId::UnknownOutcome),
    ("ServiceUnavailable", ErrorId::Unavailable),
    ("Timeout", ErrorId::UnknownOutcome),
    ("TooManyRequests", ErrorId::Overloaded),
    ("Unauthorized", ErrorId::Unauthenticated),
];

impl ErrorId {
    /// Returns the id of a reason in a `Status` of the API.
    pub fn of_reason(reason: &str) -> Option<Self> {
        REASONS.iter().find(|(known, _)| *known == reason).map(|(_, id)| *id)
    }

    /// Returns the general id of an exit code.
    pub(crate) fn of(exit: Exit) -> Self {
        let found = Self::ALL.iter().find(|id| id.entry().exit == exit);
        found.copied().unwrap_or(Self::Failed)
    }

    /// Finds an id by its name, in any case.
    pub fn named(name: &str) -> Option<Self> {
        let found = Self::ALL.iter().find(|id| id.entry().name.eq_ignore_ascii_case(name));
        found.copied()
    }
}

impl Entry {
    /// Returns the cause, the exit code and the remedy, as two paragraphs.
    pub fn text(self) -> String {
        format!("{} Exit code: {}.\n\n{}\n", self.cause, self.exit as u8, self.remedy)
    }
}

#[cfg(test)]
mod tests {
    use expect_test::expect_file;

    use super::*;
    use crate::exit::EXIT_CODES;

    #[test]
    fn every_exit_code_has_an_id_and_names_are_unique() {
        for (exit, _) in EXIT_CODES {
            assert_eq!(ErrorId::of(*exit).entry().exit, *exit);
        }
        for id in ErrorId::ALL {
            assert_eq!(ErrorId::named(&id.entry().name.to_lowercase()), Some(*id));
        }
    }

    #[test]
    fn the_page_has_every_id() {
        let present = include_str!("../../../docs/ERRORS.md");
        let mut page = present.split("\n## ").next().unwrap_or_default().to_owned();
        for (reason, id) in REASONS {
            let row = format!("| `{reason}` | `{}` |", id.entry().name);
            assert!(page.contains(&row), "{row}");
        }
        for entry in ErrorId::ALL.iter().map(|id| id.entry()) {
            page.push_str(&format!("\n## {}\n\n{}", entry.name, entry.text()));
        }
        expect_file![concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/ERRORS.md")].assert_eq(&page);
    }
}
