//! Tests ClusterTrustBundles, with the rules and messages of Kubernetes.

use serde_json::{Value, json};
use trireme_apimachinery::{field_error::FieldErrors, limits};

use super::{complaints, defaults::example, updates::changed};
use crate::testing::at;

/// A certificate that is not one of an authority.
const LEAF: &str = "\
-----BEGIN CERTIFICATE-----
MIIBMTCB5KADAgECAhRRySKRftuU1XE4h2lwyuucgq4SWzAFBgMrZXAwDzENMAsG
A1UEAwwEbGVhZjAgFw0yNjEyMjQyMTA2MTdaGA8yMTI2MTEzMDIxMDYxN1owDzEN
MAsGA1UEAwwEbGVhZjAqMAUGAytlcAMhAAr7SztKqtLNB66E+cqxJntXDG7mA8VM
1Zwa6q1vAjZuo1AwTjAdBgNVHQ4EFgQU90Fyp48zsh7jPWBxKE2n/AcSp/EwHwYD
VR0jBBgwFoAU90Fyp48zsh7jPWBxKE2n/AcSp/EwDAYDVR0TAQH/BAIwADAFBgMr
ZXADQQAHDlkSZtslEdEx9u5oK2O5XX6Kan7sozoMItUdCKcz2A2nw4RGyNnF3aJe
cmpwC7ATW/Upock5ODaPyRxsIKYE
-----END CERTIFICATE-----
";

fn bundle(change: &Value) -> Value {
    let mut bundle = example("ClusterTrustBundle");
    json_patch::merge(&mut bundle, change);
    bundle
}

fn authority() -> String {
    let text = example("ClusterTrustBundle")["spec"]["trustBundle"].take();
    text.as_str().expect("PEM").to_owned()
}

#[test]
fn names_tell_the_signer() {
    for (name, signer, why) in [
        ("example.com:robots:live", "example.com/robots", ""),
        (
            "robots",
            "example.com/robots",
            "must be named with prefix example.com:robots:",
        ),
        (
            "example.com:robots:A",
            "example.com/robots",
            "a lowercase RFC 1123 subdomain",
        ),
        ("robots", "", ""),
        ("a:b", "", "ClusterTrustBundle without signer name must not have"),
    ] {
        let found = complaints(&bundle(
            &json!({"metadata": {"name": name}, "spec": {"signerName": signer}}),
        ));
        assert_eq!(found.is_empty(), why.is_empty(), "{name}: {found}");
        assert!(found.contains(why), "{name}: {found}");
    }
}

#[test]
fn only_certificates_of_authorities_are_accepted() {
    let one = authority();
    let begin = "-----BEGIN CERTIFICATE-----\n";
    for (text, why) in [
        (format!("comment\n{one}more\n"), ""),
        (String::new(), "at least one trust anchor must be provided"),
        ("text".to_owned(), "at least one trust anchor must be provided"),
        (one.repeat(2), "duplicate trust anchor (indices [0 1])"),
        (format!("{one}{LEAF}"), "entry 1 does not have the CA bit set"),
        (
            one.replace("CERTIFICATE", "PRIVATE KEY"),
            "entry 0 has bad block type: PRIVATE KEY",
        ),
        (one.replace(begin, &format!("{begin}a: b\n\n")), "has PEM block headers"),
        (
            format!("{begin}YQ==\n-----END CERTIFICATE-----\n"),
            "entry 0 does not parse as X.509",
        ),
        (
            " ".repeat(limits::TRUST_BUNDLE_BYTES + 1),
            "Too long: may not be more than 1048576 bytes",
        ),
    ] {
        let found = complaints(&bundle(&json!({"spec": {"trustBundle": text}})));
        assert_eq!(found.is_empty(), why.is_empty(), "{why}: {found}");
        assert!(found.contains(why), "{why}: {found}");
    }
}

#[test]
fn the_signer_cannot_change() {
    let (old, new) = changed(
        "ClusterTrustBundle",
        &json!({"spec": {"signerName": "example.com/others"}}),
    );
    let mut errors = FieldErrors::default();
    new.validate_update(&*old, &mut errors);
    let found = super::lines(errors);
    assert!(found.contains("spec.signerName: Invalid value"), "{found}");
    assert_eq!(old.cells(at(0)), ["example.com/robots"]);
}
