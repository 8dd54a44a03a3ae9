//! An image, and when two hosts have the same one.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// The settings of an image that a container inherits. The stores add others, and not alike.
const INHERITED: [&str; 11] = [
    "Cmd",
    "Entrypoint",
    "Env",
    "ExposedPorts",
    "Healthcheck",
    "Labels",
    "Shell",
    "StopSignal",
    "User",
    "Volumes",
    "WorkingDir",
];

#[derive(Deserialize)]
#[serde(try_from = "Value")]
pub(crate) struct Image {
    pub(crate) identity: ImageIdentity,
    pub(crate) config: ImageConfig,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct ImageConfig {
    pub(crate) env: Option<Vec<String>>,
    pub(crate) entrypoint: Option<Vec<String>>,
    pub(crate) cmd: Option<Vec<String>>,
    pub(crate) user: Option<String>,
    pub(crate) volumes: Option<BTreeMap<PathBuf, IgnoredAny>>,
}

/// Docker's classic store takes the id from the image's configuration, and containerd's from its
/// manifest. So the id alone does not tell that two images differ.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct ImageIdentity {
    #[serde(rename = "image")]
    pub(crate) id: String,
    /// A digest of its layers and settings. It is empty if they are not known.
    #[serde(rename = "image_contents")]
    pub(crate) contents: String,
}

impl ImageIdentity {
    pub(crate) fn of_id(id: &str) -> Self {
        let id = id.trim_start_matches("sha256:").to_owned();
        Self {
            id,
            contents: String::new(),
        }
    }

    pub(crate) fn is_same(&self, other: &Self) -> bool {
        self.id == other.id || !self.contents.is_empty() && self.contents == other.contents
    }
}

impl TryFrom<Value> for Image {
    type Error = serde_json::Error;

    fn try_from(described: Value) -> Result<Self, Self::Error> {
        let (config, layers) = (&described["Config"], &described["RootFS"]["Layers"]);
        let mut identity = ImageIdentity::of_id(&String::deserialize(&described["Id"])?);
        if layers.is_array() {
            let settings = INHERITED.map(|name| Some(&config[name]).filter(|it| !is_unset(it)));
            let all = json!([layers, described["Architecture"], settings]).to_string();
            identity.contents = format!("{:032x}", xxhash_rust::xxh3::xxh3_128(all.as_bytes()));
        }
        let config = Option::deserialize(config)?.unwrap_or_default();
        Ok(Self { identity, config })
    }
}

/// Engines and versions of Compose differ in whether they leave such a value out.
pub(super) fn is_unset(value: &Value) -> bool {
    [Value::Null, json!(""), json!([]), json!({})].contains(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn layers_and_inherited_settings_count_and_the_stores_own_fields_do_not() {
        let image = |id: &str, layer: &str, config: Value| {
            let described = json!({"Id": id, "RootFS": {"Layers": [layer]}, "Config": config});
            Image::try_from(described).unwrap().identity
        };
        let classic = image(
            "1",
            "a",
            json!({"Cmd": ["x"], "User": "", "Labels": null, "Image": "parent"}),
        );
        assert!(classic.is_same(&image("2", "a", json!({"Cmd": ["x"]}))));
        assert!(!classic.is_same(&image("2", "b", json!({"Cmd": ["x"]}))));
        assert!(!classic.is_same(&image("2", "a", json!({"Cmd": ["y"]}))));
        assert!(classic.is_same(&ImageIdentity::of_id("sha256:1")));
        assert!(!ImageIdentity::of_id("1").is_same(&ImageIdentity::of_id("2")));
    }
}
