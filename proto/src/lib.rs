//! API definitions: Kubernetes' objects and Trireme's services, as `.proto` files and as Rust types.
//!
//! Objects have Kubernetes' names, field numbers and JSON, so one type is used for gRPC, REST and Kubernetes' own
//! protobuf. This package has no clock and no policy: defaults and validation are in `trireme-kinds`. Only
//! [`files`] performs I/O.
#![forbid(unsafe_code)]

pub mod files;
pub mod json;
pub mod limits;
mod normalize;
pub mod parts;
pub mod prometheus;
pub mod quantity;
pub mod release;
mod rpc;
mod scalars;
pub mod schema;
pub mod selector;
pub mod structure;
pub mod trust_bundles;
mod typed_object;
pub mod wire;
pub mod yaml;

pub use kubernetes as api;
pub use normalize::Normalize;
pub use runtime as cri;
pub use scalars::{InvalidDuration, InvalidIntOrPercent, InvalidTime, JsonSchema, Rounding};
pub use trireme::{peer, v1};
pub use typed_object::TypedObject;

/// Annotation of a ConfigMap or Secret that a node receives without its content. The value is the reason.
pub const WITHHELD_ANNOTATION: &str = "trireme.io/withheld";

/// Key in the metadata of a refused session. The node is deleted, and its agent must end its pods: they are about to be replaced.
pub const NODE_DELETED_METADATA: &str = "trireme-node-deleted";

/// Beginning of the message that refuses a server with other settings.
pub const SETTINGS_DIFFER: &str = "this server's settings differ from the cluster's";

/// Annotation of an audit record with the revision of the request's last write. It links a version of an object to its user.
pub const REVISION_ANNOTATION: &str = "trireme.io/revision";

/// Start of the WebSocket subprotocol with the page's key. Browsers send no other header with a WebSocket.
pub const PAGE_KEY_PROTOCOL: &str = "page-key.trireme.io.";

/// Descriptors of all services and messages except etcd's, without comments, for gRPC reflection.
pub const FILE_DESCRIPTOR_SET: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/descriptors.bin"));

/// Descriptors of etcd's API, which has its own listener.
pub const ETCD_FILE_DESCRIPTOR_SET: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/etcd_descriptors.bin"));

/// Includes the generated code of one package. prost and tonic define its style, so our lints do not apply.
macro_rules! generated {
    ($package:literal) => {
        include!(concat!(env!("OUT_DIR"), "/", $package, ".rs"));
    };
}

/// Includes the generated code of a package of Kubernetes objects, with JSON and normalization.
macro_rules! generated_objects {
    ($package:literal) => {
        use crate::json::{self, Field as _};
        generated!($package);
        include!(concat!(env!("OUT_DIR"), "/", $package, ".json.rs"));
        include!(concat!(env!("OUT_DIR"), "/", $package, ".normalize.rs"));
    };
}

/// Kubernetes' objects, by API group and version. The build script makes a module for each package.
#[allow(
    unused_qualifications,
    unused_variables,
    rustdoc::all,
    clippy::all,
    reason = "generated code"
)]
pub mod kubernetes {
    include!(concat!(env!("OUT_DIR"), "/kubernetes.rs"));
}

/// The container runtime interface that containerd and CRI-O serve.
#[allow(
    deprecated,
    unused_qualifications,
    rustdoc::all,
    clippy::all,
    reason = "generated code"
)]
pub mod runtime {
    /// Version 1.
    pub mod v1 {
        generated!("runtime.v1");
    }
    /// containerd's own service for processes.
    pub mod tasks {
        generated!("containerd.services.tasks.v1");
    }
}

/// Interfaces between the node agent and its plugins: storage drivers and device plugins.
#[allow(unused_qualifications, rustdoc::all, clippy::all, reason = "generated code")]
pub mod plugins {
    /// The container storage interface, version 1.
    pub mod csi {
        generated!("csi.v1");
    }
    /// Device plugins, version 1 beta 1.
    pub mod devices {
        generated!("v1beta1");
    }
    /// Drivers of devices that pods claim.
    pub mod dra {
        /// Version 1.
        pub mod v1 {
            generated!("k8s.io.kubelet.pkg.apis.dra.v1");
        }
        /// Version 1 beta 1, with the messages of version 1.
        pub mod v1beta1 {
            generated!("k8s.io.kubelet.pkg.apis.dra.v1beta1");
        }
    }
    /// Resources of pods, version 1.
    pub mod pod_resources {
        generated!("v1");
    }
    /// Registration of plugins, version 1.
    pub mod registration {
        generated!("pluginregistration");
    }
}

/// etcd's v3 API. Generated code requires the modules' names. Other code can use the shorter names.
#[allow(unused_qualifications, rustdoc::all, clippy::all, reason = "generated code")]
pub mod etcd {
    pub use etcdserverpb as server;
    pub use mvccpb as kv;
    pub use v3electionpb as election;
    pub use v3lockpb as lock;

    /// Keys, watches, leases, members, maintenance.
    pub mod etcdserverpb {
        generated!("etcdserverpb");
    }
    /// Versions of keys and their changes.
    pub mod mvccpb {
        generated!("mvccpb");
    }
    /// Elections.
    pub mod v3electionpb {
        generated!("v3electionpb");
    }
    /// Locks.
    pub mod v3lockpb {
        generated!("v3lockpb");
    }
}

/// Trireme's services.
#[allow(unused_qualifications, rustdoc::all, clippy::all, reason = "generated code")]
pub mod trireme {
    /// Messages between the servers' stores.
    pub mod peer {
        /// Version 1.
        pub mod v1 {
            generated!("trireme.peer.v1");
        }
    }
    /// Version 1 of the services for clients, agents and servers.
    pub mod v1 {
        generated!("trireme.v1");
    }
}
