//! The paths and the syntax of the files that the packaged services read.

use std::fs;
use std::path::{Path, PathBuf};

use clap::ValueEnum;

use crate::failure::Failure;

/// Where an administrator's settings for units are.
const UNITS: &str = "/etc/systemd/system";
const HEADING: &str = "# Written by `outlive service enable`, which overwrites it.\n";

/// A command that has a packaged service.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Kind {
    Serve,
    Run,
    Kv,
    Proxy,
}

impl Kind {
    fn word(self) -> &'static str {
        match self {
            Self::Serve => "serve",
            Self::Run => "run",
            Self::Kv => "kv",
            Self::Proxy => "proxy",
        }
    }
}

/// One service on this host.
pub(super) struct Instance {
    pub(super) kind: Kind,
    /// Empty for the server.
    pub(super) name: String,
}

impl Instance {
    pub(super) fn new(kind: Kind, name: Option<&str>) -> Result<Self, Failure> {
        let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "._-".contains(letter);
        let problem = match (kind, name) {
            (Kind::Serve, None) => None,
            (Kind::Serve, Some(_)) => Some("a host has one server, so leave the name out"),
            (_, None) => Some("name the program or pair, as in `outlive service disable run shop`"),
            (_, Some(name)) if name.starts_with(char::is_alphanumeric) && name.chars().all(is_plain) => None,
            _ => Some("a service's name begins with a letter or digit, and has only those and . _ -"),
        };
        let name = name.unwrap_or_default().to_owned();
        problem.map_or(Ok(Self { kind, name }), |problem| Err(Failure::usage(problem)))
    }

    pub(super) fn unit(&self) -> String {
        match self.kind {
            Kind::Serve => "outlive-serve.service".to_owned(),
            kind => format!("outlive-{}@{}.service", kind.word(), self.name),
        }
    }

    pub(super) fn settings_file(&self) -> PathBuf {
        match self.kind {
            Kind::Serve => "/etc/outlive/serve.env".into(),
            kind => format!("/etc/outlive/{}/{}.env", kind.word(), self.name).into(),
        }
    }

    pub(super) fn context_file(&self) -> PathBuf {
        self.settings_file().with_extension("context.json")
    }

    /// Has the options of the next start, which moves it away. A reboot removes it too.
    pub(super) fn once_file(&self) -> PathBuf {
        Path::new("/run/outlive/once")
            .join(self.unit())
            .with_extension("env")
    }

    /// The file with this service's additions to a unit, which may be its own.
    pub(super) fn drop_in(&self, unit: &str) -> PathBuf {
        let unit = unit.trim_end_matches(".service");
        Path::new(UNITS)
            .join(format!("{unit}.service.d"))
            .join(self.drop_in_name())
    }

    /// Those of these files that exist, for whichever units.
    pub(super) fn drop_ins(&self) -> Vec<PathBuf> {
        let folders = fs::read_dir(UNITS).into_iter().flatten().flatten();
        let files = folders.map(|folder| folder.path().join(self.drop_in_name()));
        files.filter(|file| file.exists()).collect()
    }

    /// All files that `enable` may have written.
    pub(super) fn files(&self) -> Vec<PathBuf> {
        let context = (self.kind != Kind::Serve).then_some(self.context_file());
        [self.settings_file(), self.once_file()]
            .into_iter()
            .chain(context)
            .chain(self.drop_ins())
            .collect()
    }

    /// What stays when the service is disabled, and how to remove that.
    pub(super) fn remainder(&self) -> String {
        let identity = "the region and this host's identity stay: `outlive access ls` shows the identity, and `outlive access revoke` ends it";
        match self.kind {
            Kind::Serve => {
                "its data stays in /var/lib/outlive, and a site counts on this host until `outlive host rm`"
                    .to_owned()
            }
            Kind::Run => format!(
                "{identity}\nif this host ran {name}, a backup host takes over now\nthe directory of a unit or container stays empty until `outlive run --name {name} --put-back` with its --dir",
                name = self.name
            ),
            Kind::Kv | Kind::Proxy => identity.to_owned(),
        }
    }

    fn drop_in_name(&self) -> String {
        format!("outlive-{}-{}.conf", self.kind.word(), self.name)
    }
}

/// The text of an `EnvironmentFile=`.
pub(super) fn environment(variables: &[(String, String)]) -> String {
    let lines = variables.iter().map(|(name, value)| {
        let is_plain = value.chars().all(|letter| is_plain(letter) || letter == ' ') && value.trim() == value;
        match is_plain {
            true => format!("{name}={value}\n"),
            false => format!("{name}=\"{}\"\n", escaped(value, "\\\"$`")),
        }
    });
    format!("{HEADING}{}", lines.collect::<String>())
}

/// A value that systemd splits into these words again.
pub(super) fn joined(words: &[String]) -> String {
    let quoted = words
        .iter()
        .map(|word| match !word.is_empty() && word.chars().all(is_plain) {
            true => word.clone(),
            false => format!("'{}'", escaped(word, "\\'")),
        });
    Vec::from_iter(quoted).join(" ")
}

/// What such a drop-in adds for `--address`.
pub(super) const RIGHTS_FOR_ADDRESSES: &str = "\
CapabilityBoundingSet=CAP_NET_ADMIN CAP_NET_RAW
AmbientCapabilities=CAP_NET_ADMIN CAP_NET_RAW
RestrictAddressFamilies=AF_NETLINK AF_PACKET
PrivateUsers=no
";

/// The drop-in that gives a service these files under these names.
pub(super) fn credentials(files: &[(&str, String)]) -> Result<String, Failure> {
    let mut text = format!("{HEADING}[Service]\n");
    for (name, path) in files {
        text += &format!("LoadCredential={name}:{}\n", in_unit_file(path)?);
    }
    Ok(text)
}

fn in_unit_file(path: &str) -> Result<String, Failure> {
    if path.contains(char::is_control) || path.ends_with([' ', '\\']) {
        return Err(Failure::usage(format!(
            "a file of systemd cannot name the path {path:?}: use a plainer one"
        )));
    }
    Ok(path.replace('%', "%%"))
}

fn is_plain(letter: char) -> bool {
    letter.is_ascii_alphanumeric() || "-_./:=,@+".contains(letter)
}

fn escaped(text: &str, special: &str) -> String {
    let letters = text
        .chars()
        .flat_map(|it| special.contains(it).then_some('\\').into_iter().chain([it]));
    letters.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_cannot_lead_to_another_file_or_unit() {
        for name in ["", "../x", "a/b", "a b", "-a", "a@b", "a*"] {
            assert!(Instance::new(Kind::Run, Some(name)).is_err(), "{name}");
        }
        let instance = Instance::new(Kind::Kv, Some("a.b")).unwrap();
        assert_eq!(
            instance.context_file(),
            Path::new("/etc/outlive/kv/a.b.context.json")
        );
    }
}
