//! Converts ephemeral containers to normal ones and back. Both have the same fields.

use trireme_proto::api::core::v1::{Container, EphemeralContainerCommon};

/// Generates a function that converts between two messages with the same fields.
macro_rules! convert {
    ($(#[$doc:meta])* $name:ident: $from:ident => $to:ident) => {
        $(#[$doc])*
        pub(crate) fn $name(from: $from) -> $to {
            // Without `..`, so that a new field causes a compile error.
            let $from {
                name, image, command, args, working_dir, ports, env_from, env, resources, resize_policy,
                restart_policy, restart_policy_rules, volume_mounts, volume_devices, liveness_probe, readiness_probe,
                startup_probe, lifecycle, termination_message_path, termination_message_policy, image_pull_policy,
                security_context, stdin, stdin_once, tty,
            } = from;
            $to {
                name, image, command, args, working_dir, ports, env_from, env, resources, resize_policy,
                restart_policy, restart_policy_rules, volume_mounts, volume_devices, liveness_probe, readiness_probe,
                startup_probe, lifecycle, termination_message_path, termination_message_policy, image_pull_policy,
                security_context, stdin, stdin_once, tty,
            }
        }
    };
}

convert!(
    /// Converts to a normal container.
    as_container: EphemeralContainerCommon => Container
);
convert!(
    /// Converts to an ephemeral container.
    as_ephemeral: Container => EphemeralContainerCommon
);
