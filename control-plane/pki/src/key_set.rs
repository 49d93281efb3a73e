//! Public keys of a token issuer (a JSON Web Key Set), which verify the signatures of its tokens.

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use ring::signature::{
    ECDSA_P256_SHA256_FIXED, ECDSA_P384_SHA384_FIXED, ED25519, RSA_PKCS1_2048_8192_SHA256, RSA_PKCS1_2048_8192_SHA384,
    RSA_PKCS1_2048_8192_SHA512, RSA_PSS_2048_8192_SHA256, RSA_PSS_2048_8192_SHA384, RSA_PSS_2048_8192_SHA512,
    RsaPublicKeyComponents, UnparsedPublicKey, VerificationAlgorithm,
};
use serde::Deserialize;

/// First byte of an uncompressed point on a curve.
const UNCOMPRESSED: u8 = 4;

/// Keys of one issuer.
#[derive(Debug, Default)]
pub(super) struct KeySet(Vec<Key>);

#[derive(Debug)]
struct Key {
    id: String,
    /// The only algorithm for the key; empty for any that fits.
    algorithm: String,
    public: PublicKey,
}

#[derive(Debug)]
enum PublicKey {
    Rsa {
        n: Vec<u8>,
        e: Vec<u8>,
    },
    /// A point, for the named algorithm.
    Curve {
        algorithm: &'static str,
        point: Vec<u8>,
    },
}

#[derive(Deserialize)]
struct Document {
    keys: Vec<SentKey>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct SentKey {
    kty: String,
    kid: String,
    alg: String,
    r#use: String,
    crv: String,
    n: String,
    e: String,
    x: String,
    y: String,
}

impl KeySet {
    /// Parses a document. Keys of unknown types are left out.
    pub(super) fn parse(text: &[u8]) -> Result<Self, serde_json::Error> {
        let document: Document = serde_json::from_slice(text)?;
        Ok(Self(document.keys.into_iter().filter_map(Key::of).collect()))
    }

    /// Returns true if a key has this id. Every set has a key without an id.
    pub(super) fn has(&self, id: &str) -> bool {
        id.is_empty() || self.0.iter().any(|key| key.id == id)
    }

    /// Returns true if the key with this id made the signature; without an id, if any of them did.
    pub(super) fn verify(&self, id: &str, algorithm: &str, signed: &[u8], signature: &[u8]) -> bool {
        let keys = self.0.iter().filter(|key| id.is_empty() || key.id == id);
        keys.filter(|key| key.algorithm.is_empty() || key.algorithm == algorithm)
            .any(|key| key.public.verify(algorithm, signed, signature))
    }
}

impl Key {
    fn of(sent: SentKey) -> Option<Self> {
        if !matches!(sent.r#use.as_str(), "" | "sig") {
            return None;
        }
        let bytes = |text: &str| URL_SAFE_NO_PAD.decode(text.trim_end_matches('=')).ok();
        let number = |text: &str| {
            let bytes = bytes(text)?;
            let zeros = bytes.iter().take_while(|byte| **byte == 0).count();
            Some(bytes[zeros..].to_vec())
        };
        let public = match (sent.kty.as_str(), sent.crv.as_str()) {
            ("RSA", _) => PublicKey::Rsa {
                n: number(&sent.n)?,
                e: number(&sent.e)?,
            },
            ("EC", "P-256" | "P-384") => PublicKey::Curve {
                algorithm: if sent.crv == "P-256" { "ES256" } else { "ES384" },
                point: [vec![UNCOMPRESSED], bytes(&sent.x)?, bytes(&sent.y)?].concat(),
            },
            ("OKP", "Ed25519") => PublicKey::Curve {
                algorithm: "EdDSA",
                point: bytes(&sent.x)?,
            },
            _ => return None,
        };
        Some(Self {
            id: sent.kid,
            algorithm: sent.alg,
            public,
        })
    }
}

impl PublicKey {
    fn verify(&self, algorithm: &str, signed: &[u8], signature: &[u8]) -> bool {
        match self {
            Self::Rsa { n, e } => {
                let parameters = match algorithm {
                    "RS256" => &RSA_PKCS1_2048_8192_SHA256,
                    "RS384" => &RSA_PKCS1_2048_8192_SHA384,
                    "RS512" => &RSA_PKCS1_2048_8192_SHA512,
                    "PS256" => &RSA_PSS_2048_8192_SHA256,
                    "PS384" => &RSA_PSS_2048_8192_SHA384,
                    "PS512" => &RSA_PSS_2048_8192_SHA512,
                    _ => return false,
                };
                RsaPublicKeyComponents { n, e }
                    .verify(parameters, signed, signature)
                    .is_ok()
            }
            Self::Curve { algorithm: own, point } => {
                let curve: &'static dyn VerificationAlgorithm = match *own {
                    "ES256" => &ECDSA_P256_SHA256_FIXED,
                    "ES384" => &ECDSA_P384_SHA384_FIXED,
                    _ => &ED25519,
                };
                // The token must not choose the algorithm.
                *own == algorithm && UnparsedPublicKey::new(curve, point).verify(signed, signature).is_ok()
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SIGNED: &[u8] = b"header.claims";
    const KEYS: &str = r#"{"keys": [
        {"kty": "RSA", "kid": "r", "use": "sig", "e": "AQAB",
            "n": "3RbVjMw_QCZu6blEuDNqOFspf-9reZKmAUBibtDpWObeGN8McB6-ZaL-Z72cTEkqAKVa10rRmt6R2XxL1mqhdtPoE1x2OV0nmsoR3s-_v8nMOjMMQMhdLLfpnNoNrJrz6lLMSIL_n6KtCEWGI_m-wUaABZKN2_P7tyiJohKia38D4vf5rS-Bvfw9KJrgfwuPeWia8Ntr5dsQ3O9_AHkVDCCQHp-9qWQ3EqaLiBguDy8Vox38dbXoMKuQ2LjesJlS5Q6P0OGZyl1uAAkDYNlpOlUBBu1pNGvvr69jH39DsYemRBi4J8X1wxJNmYwCSa6LlPRaJTsE9osGqlijnP0Ccw"},
        {"kty": "EC", "kid": "c", "crv": "P-384", "alg": "ES384",
            "x": "qWHtWBS_mb4eYs_1MYkBehIRoGLOFY0lMXvY71nWPXkOj03kTOeH46ziSSqYIzEA", "y": "UgSQYp_c3SiajcjYEFM7lk46QUbYQElwfAKJY_gw49kUzI7N63Vm6GAUWWjBIhZu"},
        {"kty": "OKP", "kid": "o", "crv": "Ed25519", "x": "YZL68r-1a2NahwanxVxwspVHb_IKLH9M1MPR_EpRjmg"},
        {"kty": "RSA", "kid": "for-encryption", "use": "enc", "e": "AQAB", "n": "AQAB"},
        {"kty": "oct", "kid": "shared", "k": "AQAB"}
    ]}"#;
    const SIGNATURES: [(&str, &str, &str); 4] = [
        (
            "r",
            "RS256",
            "q4WkYh9z4_NWVBLeGvQdMt2r707l-J09sCvlL8tbvAGKJ8bMvISjJKG4AqJVlNcX8dZwKfGXcf6fl_-u6VjnZn874sIjEW2Q2fxcT1jFBd5qvS1ioSneAT1wejQc_zmWYgwFvZEL8MNN8IL9TxY2DPu2tVvShYdMG-HDutVzkk0GUYL6Gf47dNqRsmv5Vj73uC1f07DRfVLFqQue2jqeLKaX6oVpBWX3ZVVzNFb-4uyMR0HE5wr08CQv6QVkvJjWgp-KUcwA5cOLn9dU5o2s3U0nrAtFgGLf0N-KvvLSPzBzzcrXYFgFq5_KpQ6gQtOjBNdRk6CSr6-WfNnpN8iucQ",
        ),
        (
            "r",
            "PS256",
            "E0hhfG4f5J0CaRuxQVIHOq9ojU9SeP2Acir8GEn-stWGqyAiGOe1tYHRrX0J3p2mmVqMl-gC6DF9eRb-oN1oOyTA-aAiN--wBJ5vU7-mZVssz5y1uq51XM_3Vkuid265eujQjTid59JJl5QXqipsv3Wj_44r5CRBCOzk0tGv8CQjBwBfk7Lwtf27fCZJrBobzoPFheGd-P2JIiFMayFh_baNmNV_EmXIwt0FIrVbp4AUQvQjvyFlmeoVs3Jvh8_VQbOZz2lZerf45Yx-NLDHO-tXd306YQF-RBuwyPlJepxpUsdDMrpV6Bv6FcjPZhmcvypYZJjERLnPcjWBEcnHbw",
        ),
        (
            "c",
            "ES384",
            "hkXjz579Bd2OI936Cf1lFs-ONlBl3V0dhk_vZX422DJ_ilkDURNs9LuLi2r8-NphupcnF5_qrAbHezDkpNFrSR4FacD-5Nck2r3bRj8Cfw7ecRm0fOLffrw4hnppW4yh",
        ),
        (
            "o",
            "EdDSA",
            "TbgD-3nI1QHy4DKAEsTj8_jT6yLupjyXDh2lPBXgY1WZQE6I7XiP43ztbzKOJRXjhvjJHonOyXacms1g4W_JBg",
        ),
    ];

    #[test]
    fn signatures_of_each_kind_are_verified() {
        let keys = KeySet::parse(KEYS.as_bytes()).expect("keys");
        assert_eq!(keys.0.len(), 3);
        assert!(keys.has("r") && keys.has("") && !keys.has("shared"));
        for (id, algorithm, signature) in SIGNATURES {
            let signature = URL_SAFE_NO_PAD.decode(signature).expect("base64");
            assert!(keys.verify(id, algorithm, SIGNED, &signature), "{algorithm}");
            assert!(keys.verify("", algorithm, SIGNED, &signature), "{algorithm}");
            assert!(!keys.verify(id, algorithm, b"header.other", &signature), "{algorithm}");
            for other in ["RS256", "PS256", "ES256", "ES384", "EdDSA", "HS256", "none", ""] {
                assert_eq!(
                    keys.verify(id, other, SIGNED, &signature),
                    other == algorithm,
                    "{algorithm} {other}"
                );
            }
        }
    }
}
