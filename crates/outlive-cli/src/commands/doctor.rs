//! `outlive doctor`: the guarantees that this host can give, and the reasons.

mod kernel;

use std::io;
use std::path::PathBuf;

use clap::Args;
use outlive_fabric::verbs::{self, AdapterInfo, Binding, Obstacle, VerbsError};
use outlive_heap::Finder;
use outlive_media::{DaxInfo, DaxMedia, FileSystem, MediaSpec, Persistence, file_system, persistent_memory};
use outlive_server::files::home_folder;
use rustix::process::{Resource, getrlimit};
use serde_json::{Value, json};

use self::kernel::Kernel;
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::output::{size, table};
use crate::{dynamic_build, running};

/// Say what this host can promise, and why
///
/// Looks at RDMA adapters and their libraries, persistent memory, the file systems below media, and
/// the limits that matter to a unit. Changes nothing.
#[derive(Debug, Args)]
pub(crate) struct Doctor {
    /// Where a medium is, or is to be: a path, or what `serve --media` takes; default: the media of
    /// the servers that run here, and the one that `serve` uses without --media
    #[arg(value_name = "MEDIUM")]
    media: Vec<String>,
}

/// Properties of this host.
struct Findings {
    kernel: Kernel,
    /// Why this build of the command cannot load the RDMA libraries, if it cannot.
    build_without_rdma: Option<String>,
    adapters: Result<Vec<AdapterInfo>, VerbsError>,
    /// Why a client copies all its data for an adapter, if it does.
    copies: Option<Obstacle>,
    memory: Vec<DaxInfo>,
    /// Bytes that a process may lock in memory; `None` without a limit.
    pinned: Option<u64>,
    descriptors: Option<u64>,
    finder: outlive_heap::Result<Finder>,
    places: Vec<Place>,
}

/// The location of an existing or future medium.
struct Place {
    path: PathBuf,
    file_system: io::Result<FileSystem>,
}

/// The guarantees of one kind of medium on this host.
struct Promise {
    medium: String,
    level: &'static str,
    rdma: String,
}

impl Doctor {
    pub(crate) fn run(&self, invocation: &Invocation) -> Result<(), Failure> {
        let adapters = verbs::adapters();
        let copies = adapters
            .iter()
            .flatten()
            .find_map(|adapter| verbs::obstacle(adapter.is_iwarp));
        let findings = Findings {
            kernel: Kernel::running(),
            build_without_rdma: dynamic_build::obstacle(),
            adapters,
            copies,
            memory: persistent_memory(),
            pinned: getrlimit(Resource::Memlock).maximum,
            descriptors: getrlimit(Resource::Nofile).maximum,
            finder: Finder::fastest(),
            places: self.places(),
        };
        invocation.output.result(&findings.json(), || findings.text())
    }
}

impl Doctor {
    fn places(&self) -> Vec<Place> {
        let mut paths: Vec<PathBuf> = if self.media.is_empty() {
            let of_servers = running::servers().filter_map(|server| path_of(&server.medium?));
            let by_default = home_folder().map(|folder| folder.join("unit.media"));
            // A relative path is valid only in the folder where the server was started.
            of_servers
                .filter(|path| path.is_absolute())
                .chain(by_default)
                .collect()
        } else {
            self.media.iter().filter_map(|medium| path_of(medium)).collect()
        };
        paths.sort();
        paths.dedup();
        let place = |path: PathBuf| Place {
            file_system: file_system(&path),
            path,
        };
        paths.into_iter().map(place).collect()
    }
}

/// `None` for a medium in memory, or on a device without a file system.
fn path_of(medium: &str) -> Option<PathBuf> {
    let path = match medium.parse::<MediaSpec>() {
        Ok(media) => media.path()?.to_owned(),
        Err(_) => PathBuf::from(medium),
    };
    (!DaxMedia::is_device(&path)).then_some(path)
}

impl Place {
    fn text(&self) -> String {
        let path = self.path.display();
        match &self.file_system {
            Err(error) => format!("file system   {path}: {error}"),
            Ok(found) => {
                let mut text = format!(
                    "file system   {path}: {}, mounted at {}",
                    found.kind,
                    found.mounted_at.display()
                );
                for trap in &found.traps {
                    text.push_str(&format!("\n              - {trap}"));
                }
                text
            }
        }
    }

    fn json(&self) -> Value {
        let found = self.file_system.as_ref().ok();
        json!({
            "path": self.path,
            "kind": found.map(|found| &found.kind),
            "mounted_at": found.map(|found| &found.mounted_at),
            "keeps_flushed": found.map(FileSystem::keeps_flushed),
            "traps": found.map(|found| found.traps.iter().map(ToString::to_string).collect::<Vec<_>>()),
            "problem": self.file_system.as_ref().err().map(ToString::to_string),
        })
    }
}

impl Findings {
    /// The reason why clients cannot reach a pinned medium of `len` bytes by RDMA; `None` if they
    /// can.
    fn obstacle(&self, len: Option<u64>) -> Option<String> {
        let adapters = match &self.adapters {
            Err(error) => return Some(error.to_string()),
            Ok(adapters) => adapters,
        };
        if adapters.is_empty() {
            return Some(VerbsError::NoAdapter.to_string());
        }
        match (self.pinned, len) {
            (Some(limit), Some(len)) if len > limit => Some(format!(
                "{} may be pinned, and the medium has {}: raise the limit on locked memory (ulimit -l, LimitMEMLOCK)",
                size(limit),
                size(len)
            )),
            _ => None,
        }
    }

    fn promises(&self) -> Vec<Promise> {
        let by_rdma = |len| {
            self.obstacle(len)
                .map_or_else(|| "yes".to_owned(), |why| format!("no: {why}"))
        };
        let only_iwarp = self.adapters.iter().flatten().all(|adapter| adapter.is_iwarp);
        let through_memory = match (self.obstacle(None), self.pinned) {
            (Some(why), _) => format!("no: {why}"),
            _ if only_iwarp => "no: a file needs InfiniBand or RoCE, and not iWARP".to_owned(),
            (None, Some(limit)) => format!(
                "with --rdma-memory, below the limit of {} on locked memory",
                size(limit)
            ),
            (None, None) => "with --rdma-memory".to_owned(),
        };
        let file = Promise {
            medium: "file:PATH".to_owned(),
            level: "persistent, by a flush to the device",
            rdma: through_memory.clone(),
        };
        let memory = Promise {
            medium: "memory:".to_owned(),
            level: "placed",
            rdma: by_rdma(None),
        };
        let dax = self.memory.iter().map(|found| Promise {
            medium: format!("dax:{}", found.path.display()),
            level: match found.persistence {
                Persistence::WhenPlaced(_) => "persistent, when placed",
                Persistence::AfterWriteBack(_) => "persistent, when written back from caches",
                _ => "placed: the platform promises nothing (you may declare it: ,declared-persistent)",
            },
            rdma: match found.len {
                Some(len) => by_rdma(Some(len)),
                None => through_memory.clone(),
            },
        });
        [file, memory].into_iter().chain(dax).collect()
    }

    fn text(&self) -> String {
        let mut parts = vec![match &self.build_without_rdma {
            None => "build         with RDMA".to_owned(),
            Some(why) => format!("build         without RDMA: {why}"),
        }];
        parts.push(match &self.adapters {
            Err(error) => format!("rdma          none: {error}"),
            Ok(adapters) => adapters.iter().map(adapter).collect::<Vec<_>>().join("\n"),
        });
        if self.obstacle(None).is_none() {
            parts.push(match self.copies {
                Some(why) => format!("rdma copies   all data, because {why}"),
                None => "rdma copies   no large snapshot, unless it is a mapped file".to_owned(),
            });
        }
        let limit = |limit: Option<u64>| limit.map_or_else(|| "no limit".to_owned(), size);
        parts.push(format!("pinned memory {}", limit(self.pinned)));
        let most = self
            .descriptors
            .map_or_else(|| "no limit".to_owned(), |most| most.to_string());
        parts.push(format!("open files    {most}"));
        parts.push(match &self.finder {
            Ok(finder) => format!("heaps         commits find changes by {finder}"),
            Err(error) => format!("heaps         commits compare the whole heap: {error}"),
        });
        if self.memory.is_empty() {
            parts.push(
                "persistent memory: none (nothing in /sys/bus/dax, no file system mounted with DAX)"
                    .to_owned(),
            );
        }
        parts.push(self.kernel.text());
        parts.extend(self.places.iter().map(Place::text));
        let rows = self.promises();
        let rows = rows
            .into_iter()
            .map(|row| [row.medium, row.level.to_owned(), row.rdma]);
        parts.push(String::new());
        parts.push(table(["medium", "commits up to", "by RDMA"], rows));
        parts.join("\n")
    }

    fn json(&self) -> Value {
        let adapters = self.adapters.as_ref().map_or(&[][..], Vec::as_slice);
        json!({
            "adapters": adapters.iter().map(|adapter| json!({
                "name": adapter.name,
                "iwarp": adapter.is_iwarp,
                "binding": format!("{:?}", adapter.binding),
                "flush": adapter.flushes,
                "atomic_write": adapter.publishes,
            })).collect::<Vec<_>>(),
            "no_adapters": self.adapters.as_ref().err().map(ToString::to_string),
            "rdma_copies_because": self.copies.map(|why| why.to_string()),
            "build_has_rdma": self.build_without_rdma.is_none(),
            "build_lacks_rdma_because": self.build_without_rdma,
            "kernel": self.kernel.json(),
            "pinned_bytes": self.pinned,
            "open_files": self.descriptors,
            "heap_finder": self.finder.as_ref().unwrap_or(&Finder::Compare).to_string(),
            "persistent_memory": self.memory.iter().map(|found| json!({
                "path": found.path,
                "bytes": found.len,
                "persistence": format!("{:?}", found.persistence),
            })).collect::<Vec<_>>(),
            "file_systems": self.places.iter().map(Place::json).collect::<Vec<_>>(),
            "media": self.promises().into_iter().map(|promise| json!({
                "medium": promise.medium,
                "level": promise.level,
                "rdma": promise.rdma,
            })).collect::<Vec<_>>(),
        })
    }
}

fn adapter(adapter: &AdapterInfo) -> String {
    let has = [
        (adapter.flushes, "RDMA FLUSH"),
        (adapter.publishes, "ATOMIC WRITE"),
    ];
    let mut can = vec![match adapter.binding {
        Binding::Windows => "memory windows",
        Binding::Domain => "no memory windows (a protection domain for each connection)",
    }];
    can.extend(has.into_iter().filter(|(has, _)| *has).map(|(_, what)| what));
    let speaks = if adapter.is_iwarp {
        "iWARP"
    } else {
        "InfiniBand or RoCE"
    };
    format!("rdma          {}: {speaks}, {}", adapter.name, can.join(", "))
}

#[cfg(test)]
mod tests {
    use outlive_media::Authority;

    use super::*;

    fn findings(pinned: Option<u64>) -> Findings {
        Findings {
            kernel: Kernel::running(),
            build_without_rdma: None,
            adapters: Ok(vec![AdapterInfo {
                name: "mlx5_0".into(),
                is_iwarp: false,
                binding: Binding::Windows,
                flushes: false,
                publishes: false,
            }]),
            copies: None,
            memory: vec![DaxInfo {
                path: "/dev/dax0.0".into(),
                len: Some(1 << 30),
                persistence: Persistence::AfterWriteBack(Authority::Platform),
            }],
            pinned,
            descriptors: Some(1024),
            finder: Ok(Finder::Userfaultfd),
            places: Vec::new(),
        }
    }

    #[test]
    fn a_limit_on_pinned_memory_stands_between_a_medium_and_the_adapter() {
        let rdma = |pinned| findings(pinned).promises().pop().expect("the device").rdma;
        assert_eq!(rdma(None), "yes");
        assert_eq!(rdma(Some(1 << 30)), "yes");
        assert!(rdma(Some(8 << 20)).contains("8 MiB may be pinned, and the medium has 1 GiB"));
    }

    #[test]
    fn a_file_needs_pinned_memory_in_front_of_it() {
        let rdma = |pinned| findings(pinned).promises().remove(0).rdma;
        assert_eq!(rdma(None), "with --rdma-memory");
        assert!(rdma(Some(8 << 20)).contains("below the limit of 8 MiB"));
    }

    #[test]
    fn it_says_why_data_is_copied_for_the_adapter() {
        let limited = Findings {
            copies: Some(Obstacle::Limit),
            ..findings(None)
        };
        assert!(
            limited
                .text()
                .contains("all data, because the limit on locked memory")
        );
        assert!(findings(None).json()["rdma_copies_because"].is_null());
    }

    #[test]
    fn without_a_faster_finder_it_says_that_heaps_are_compared() {
        let forbidden = Findings {
            finder: Err(outlive::Error::Invalid {
                reason: "forbidden".into(),
            }
            .into()),
            ..findings(None)
        };
        assert!(
            forbidden.text().contains("compare the whole heap") && forbidden.text().contains("forbidden")
        );
    }

    #[test]
    fn without_an_adapter_everything_says_why() {
        let none = Findings {
            adapters: Err(VerbsError::NoAdapter),
            ..findings(None)
        };
        assert!(
            none.promises()
                .iter()
                .all(|promise| promise.rdma.starts_with("no: "))
        );
        assert!(none.text().contains("this host has no RDMA adapter"));
    }
    #[test]
    fn a_medium_is_named_by_its_path_or_as_serve_takes_it() {
        let path = |text: &str| Some(PathBuf::from(text));
        assert_eq!(path_of("/a/b"), path("/a/b"));
        assert_eq!(path_of("file:/a/b,size=1GiB"), path("/a/b"));
        assert_eq!(path_of("memory:size=1GiB"), None);
    }
}
