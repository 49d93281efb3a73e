//! Labels that tie EndpointSlices to their service and to their writer.

/// Label with the name of a slice's service.
pub const SERVICE_NAME: &str = "kubernetes.io/service-name";
/// Label with the name of the program that writes a slice.
pub const MANAGED_BY: &str = "endpointslice.kubernetes.io/managed-by";
/// Label of the slices and Endpoints of a headless Service, and of Services that no proxy serves.
pub const HEADLESS: &str = "service.kubernetes.io/headless";
/// Label of Endpoints that are not copied to slices.
pub const SKIP_MIRROR: &str = "endpointslice.kubernetes.io/skip-mirror";
