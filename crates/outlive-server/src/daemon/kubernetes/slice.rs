//! What an owner reads from an EndpointSlice, and what it writes there.

use std::net::IpAddr;

use serde_json::{Value, json};

/// The annotation with the generation of the owner that wrote last.
pub(super) const GENERATION: &str = "outlive/generation";
/// The annotation with the id of that owner's region.
const REGION: &str = "outlive/region";

/// What an owner wants the slice to say.
pub(super) struct Claim {
    pub(super) region: String,
    pub(super) generation: u64,
    pub(super) address: IpAddr,
}

/// How a slice relates to a claim.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// It says the same.
    Right,
    /// It is empty, of an earlier owner, or was edited.
    Outdated,
    /// An owner of this later generation has written it.
    Later(u64),
    /// The owner of another region has written it.
    OtherRegion,
}

impl Claim {
    pub(super) fn judge(&self, slice: &Value) -> Verdict {
        let annotation = |name| slice["metadata"]["annotations"][name].as_str();
        let generation = annotation(GENERATION).and_then(|text| text.parse::<u64>().ok());
        let leads_here = slice["endpoints"].as_array().is_some_and(|endpoints| {
            matches!(endpoints.as_slice(), [only] if only["addresses"] == json!([self.address])
                && only["conditions"]["ready"] != false)
        });
        match (annotation(REGION), generation) {
            (Some(region), _) if region != self.region => Verdict::OtherRegion,
            (_, Some(later)) if later > self.generation => Verdict::Later(later),
            (Some(_), Some(generation)) if generation == self.generation && leads_here => Verdict::Right,
            _ => Verdict::Outdated,
        }
    }

    /// A merge patch that applies only while the slice is as it was read.
    pub(super) fn patch(&self, slice: &Value) -> Result<Value, String> {
        let version = slice["metadata"]["resourceVersion"].as_str();
        let version = version.ok_or("the API server's answer has no resourceVersion")?;
        let family = if self.address.is_ipv4() { "IPv4" } else { "IPv6" };
        if let Some(other) = slice["addressType"].as_str().filter(|it| *it != family) {
            return Err(format!(
                "its addressType is {other}, and this pod has the address {}: create it with addressType {family}",
                self.address
            ));
        }
        Ok(json!({
            "metadata": {
                "resourceVersion": version,
                "annotations": {REGION: self.region, GENERATION: self.generation.to_string()},
            },
            "endpoints": [{"addresses": [self.address], "conditions": {"ready": true}}],
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn claim(region: &str, generation: u64, host: u8) -> Claim {
        Claim {
            region: region.to_owned(),
            generation,
            address: [192, 0, 2, host].into(),
        }
    }

    #[test]
    fn a_slice_is_never_taken_from_a_later_generation() {
        let empty = json!({"metadata": {"resourceVersion": "7"}, "endpoints": null});
        assert_eq!(claim("a", 9, 1).judge(&empty), Verdict::Outdated);
        let mut written = claim("a", 9, 1).patch(&empty).unwrap();
        assert_eq!(written["metadata"]["resourceVersion"], "7");
        for (claim, verdict) in [
            (claim("a", 9, 1), Verdict::Right),
            (claim("a", 9, 2), Verdict::Outdated),
            (claim("a", 10, 1), Verdict::Outdated),
            (claim("a", 8, 1), Verdict::Later(9)),
            (claim("b", 1, 1), Verdict::OtherRegion),
            (claim("b", 10, 1), Verdict::OtherRegion),
        ] {
            assert_eq!(claim.judge(&written), verdict);
        }
        written["endpoints"][0]["conditions"]["ready"] = false.into();
        assert_eq!(claim("a", 9, 1).judge(&written), Verdict::Outdated);
    }

    #[test]
    fn no_patch_is_made_that_would_be_unconditional_or_invalid() {
        let refusal = |slice| claim("a", 1, 1).patch(&slice).unwrap_err();
        assert!(refusal(json!({})).contains("resourceVersion"));
        let other = json!({"metadata": {"resourceVersion": "7"}, "addressType": "IPv6"});
        assert!(refusal(other).contains("addressType IPv4"));
    }
}
