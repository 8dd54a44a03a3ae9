//! The oldest Linux kernel for each feature, and whether this host's is new enough.
//!
//! Only the report uses these numbers. The features themselves try their system calls, because a
//! distribution may have added one to an older kernel.

use serde_json::{Value, json};

/// The major and the minor number of a kernel.
type Version = (u32, u32);

/// `docs/operating/hardware.md` says what happens without each feature.
const FEATURES: [(&str, Version); 7] = [
    ("servers, clients, pairs and heaps", (4, 11)),
    ("media in DAX files", (4, 15)),
    ("ending another process on this host", (5, 3)),
    ("unmodified programs", (5, 8)),
    ("the keeper of a large process", (5, 9)),
    (
        "userfaultfd for heaps",
        if cfg!(target_arch = "aarch64") {
            (6, 10)
        } else {
            (6, 7)
        },
    ),
    ("quick repeats of lost packets", (6, 15)),
];

pub(super) struct Kernel {
    /// As `uname -r` prints it.
    release: String,
}

impl Kernel {
    pub(super) fn running() -> Self {
        Self {
            release: rustix::system::uname().release().to_string_lossy().into_owned(),
        }
    }

    pub(super) fn text(&self) -> String {
        let mut text = format!("kernel        Linux {}", self.release);
        for (feature, oldest @ (major, minor)) in FEATURES {
            let verdict = match self.is_at_least(oldest) {
                Some(false) => ", which is newer than this kernel",
                Some(true) | None => "",
            };
            text.push_str(&format!(
                "\n              - {feature}: from {major}.{minor}{verdict}"
            ));
        }
        text
    }

    pub(super) fn json(&self) -> Value {
        let features = FEATURES.map(|(feature, oldest @ (major, minor))| {
            json!({
                "name": feature,
                "oldest_kernel": format!("{major}.{minor}"),
                "is_new_enough": self.is_at_least(oldest),
            })
        });
        json!({"release": self.release, "features": features})
    }

    /// `None` if the release does not begin with two numbers.
    fn is_at_least(&self, oldest: Version) -> Option<bool> {
        let mut numbers = self.release.split(|it: char| !it.is_ascii_digit());
        let own: Version = (numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?);
        Some(own >= oldest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn kernel(release: &str) -> Kernel {
        Kernel {
            release: release.to_owned(),
        }
    }

    #[test]
    fn an_old_kernel_is_told_what_it_lacks() {
        let text = kernel("4.18.0-553.el8_10.x86_64").text();
        assert!(text.contains("media in DAX files: from 4.15\n"), "{text}");
        assert!(
            text.contains("unmodified programs: from 5.8, which is newer"),
            "{text}"
        );
        assert!(!kernel("6.15-rc1").text().contains("newer"));
        assert_eq!(kernel("5.10.0").is_at_least((5, 9)), Some(true));
        assert!(kernel("unknown").json()["features"][0]["is_new_enough"].is_null());
    }

    #[test]
    fn the_manual_has_the_same_versions() {
        let manual = include_str!("../../../../../docs/operating/hardware.md");
        for (feature, (major, minor)) in FEATURES {
            let row = manual
                .lines()
                .find(|line| line.starts_with(&format!("| {feature}")));
            let versions = row.and_then(|row| row.split('|').nth(2)).expect(feature);
            assert!(versions.contains(&format!(" {major}.{minor} ")), "{feature}");
        }
    }
}
