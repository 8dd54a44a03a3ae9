//! `outlive backup ls` and `verify`, which need no server.

use std::collections::BTreeMap;

use clap::Args;
use outlive_backup::{Catalog, Contents, Error, Store, Stretch, Verified};
use serde_json::{Value, json};

use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::{Output, count, size, table, time};
use crate::progress;

#[derive(Debug, Args)]
pub(super) struct Stored {
    /// The backup's folder or URL
    pub(super) place: String,
    /// Only this region of a site's backup
    region: Option<String>,
}

/// One name in a backup.
struct Listed {
    content: &'static str,
    stretches: Vec<Stretch>,
    remarks: Vec<String>,
}

impl Stored {
    pub(super) fn list(&self, store: &Store, output: Output) -> Result<(), Failure> {
        let contents = Contents::read(store)?;
        let Some(catalog) = chosen(&contents, self.region.as_deref(), store)? else {
            return list_site(&contents, store, output);
        };
        let listed = Listed::of(&contents, &catalog, output)?;
        output.result(&listed.value(catalog.name()), || {
            let lines: Vec<_> = listed.stretches.iter().map(|it| line("restorable", it)).collect();
            let lines = lines.join("\nGAP         the times in between are missing\n");
            let title = format!(
                "backup of {} {} in {}",
                listed.content,
                catalog.name(),
                store.name()
            );
            [&[title, lines], &listed.remarks[..]].concat().join("\n")
        })
    }

    pub(super) fn verify(&self, store: &Store, output: Output) -> Result<(), Failure> {
        let found = |error| match error {
            Error::Damaged(_) => Failure::from_error(Exit::Found, &error),
            error => error.into(),
        };
        let contents = Contents::read(store).map_err(found)?;
        let chosen = chosen(&contents, self.region.as_deref(), store)?;
        let is_site = chosen.is_none();
        let catalogs = chosen.map_or_else(|| contents.catalogs().collect(), |it| vec![it]);
        let bar = progress::bytes("verifying", None);
        let all: Result<Vec<_>, _> = catalogs
            .iter()
            .map(|it| outlive_backup::verify(it, &|bytes| bar.inc(bytes)))
            .collect();
        bar.finish_and_clear();
        let (all, mut described) = (all.map_err(found)?, contents.verify_descriptions());
        if is_site {
            described = described.and_then(|()| contents.verify_completeness());
        }
        let is_whole = all.iter().all(|it| it.damaged.is_empty());
        let (is_ok, bytes) = (
            is_whole && described.is_ok(),
            all.iter().map(|it| it.bytes).sum::<u64>(),
        );
        let named = || catalogs.iter().map(Catalog::name).zip(&all);
        let mut values: Vec<_> = named().map(|(name, it)| verified_value(name, it)).collect();
        let mut value = if is_site {
            json!({"bytes": bytes, "regions": values})
        } else {
            values.remove(0)
        };
        value["ok"] = is_ok.into();
        let printed = output.result(&value, || {
            let mut lines = Vec::new();
            for (name, verified) in named() {
                let of = if is_site {
                    format!(" of {name}")
                } else {
                    String::new()
                };
                lines.extend(
                    verified
                        .whole
                        .iter()
                        .map(|it| format!("{}{of}", line("verified", it))),
                );
                lines.extend(
                    verified
                        .damaged
                        .iter()
                        .map(|(it, what)| format!("{}{of}: {what}", line("DAMAGED", it))),
                );
            }
            let gaps = count(all.iter().map(|it| gaps(&it.whole)).sum::<u64>(), "gap");
            lines.extend(is_ok.then(|| {
                format!(
                    "ok: these times can be restored ({} checked, {gaps})",
                    size(bytes)
                )
            }));
            lines.join("\n")
        });
        if !is_whole {
            let advice = "the backup is damaged: keep it for the verified times, and back up to a new place; if objects are only missing, a new run of `outlive backup` stores the present state again";
            return Err(Failure::new(Exit::Found, advice));
        }
        described.map_err(found).and(printed)
    }
}

/// The named region, or the only one. `None` for the backup of a site without a name.
pub(crate) fn chosen(
    contents: &Contents,
    name: Option<&str>,
    store: &Store,
) -> Result<Option<Catalog>, Error> {
    match name {
        Some(name) => contents.region(name).map(Some),
        None if contents.is_site() => Ok(None),
        None => contents
            .catalogs()
            .next()
            .map(Some)
            .ok_or_else(|| Error::NoBackup(store.name().to_owned())),
    }
}

fn list_site(contents: &Contents, store: &Store, output: Output) -> Result<(), Failure> {
    let (mut all, mut others) = (BTreeMap::new(), contents.last_regions()?);
    for catalog in contents.catalogs() {
        let mut listed = Listed::of(contents, &catalog, output)?;
        let members = catalog.members(None)?;
        for (member, _) in &members {
            others.remove(member);
        }
        listed
            .remarks
            .extend((members.len() > 1).then(|| format!("{} regions", members.len())));
        all.insert(catalog.name().to_owned(), listed);
    }
    for (name, is_raw) in others {
        let (content, remark) = match is_raw {
            true => ("raw", "NOT STORED"),
            false if contents.was_empty(&name, None) => ("empty", "only its settings"),
            false => ("unknown", "NO DATA YET"),
        };
        all.insert(
            name,
            Listed {
                content,
                stretches: Vec::new(),
                remarks: vec![remark.to_owned()],
            },
        );
    }
    let whole = contents.site_stretches()?;
    let value = json!({
        "encrypted": store.is_encrypted(),
        "times": whole.iter().map(times).collect::<Vec<_>>(),
        "regions": all.iter().map(|(name, it)| it.value(name)).collect::<Vec<_>>(),
    });
    output.result(&value, || {
        let rows = all.iter().map(|(name, it)| it.row(name));
        let rows = table(["region", "content", "from", "until", "gaps", "remarks"], rows);
        let not = if store.is_encrypted() { "" } else { "not " };
        let lines: Vec<_> = whole.iter().map(|it| line("with --all", it)).collect();
        let whole = match lines.is_empty() {
            true => "no time has all regions; without --at, each gets its newest state".to_owned(),
            false => lines.join("\n"),
        };
        format!(
            "backup of a site in {}, {not}encrypted\n{whole}\n{rows}",
            store.name()
        )
    })
}

impl Listed {
    fn of(contents: &Contents, catalog: &Catalog, output: Output) -> Result<Self, Error> {
        if let Some(what) = catalog.damage() {
            output.warn(&format!(
                "some of these times are damaged ({what}): `outlive backup verify` lists those of {} that are whole",
                catalog.name()
            ));
        }
        let replaced = catalog.before_replacement(None).ok().flatten();
        let remarks = [
            catalog
                .removed_ms()
                .map(|at_ms| format!("removed at {}", time(at_ms))),
            replaced.map(|at_ms| format!("recreated after {}", time(at_ms))),
            contents
                .was_empty(catalog.name(), None)
                .then(|| "empty since then".to_owned()),
        ];
        Ok(Self {
            content: catalog.content(),
            stretches: catalog.stretches()?,
            remarks: remarks.into_iter().flatten().collect(),
        })
    }

    fn value(&self, name: &str) -> Value {
        json!({
            "region": name,
            "content": self.content,
            "times": self.stretches.iter().map(times).collect::<Vec<_>>(),
            "remarks": self.remarks,
        })
    }

    fn row(&self, name: &str) -> [String; 6] {
        let shown = |at_ms: Option<u64>| at_ms.map_or_else(|| "-".to_owned(), time);
        [
            name.to_owned(),
            self.content.to_owned(),
            shown(self.stretches.first().map(|it| it.from_ms)),
            shown(self.stretches.last().map(|it| it.until_ms)),
            gaps(&self.stretches).to_string(),
            self.remarks.join(", "),
        ]
    }
}

fn verified_value(name: &str, verified: &Verified) -> Value {
    let damaged = verified.damaged.iter().map(|(stretch, what)| {
        let mut value = times(stretch);
        value["message"] = json!(what);
        value
    });
    json!({
        "region": name,
        "ok": verified.damaged.is_empty(),
        "bytes": verified.bytes,
        "times": verified.whole.iter().map(times).collect::<Vec<_>>(),
        "damaged": damaged.collect::<Vec<_>>(),
    })
}

fn gaps(stretches: &[Stretch]) -> u64 {
    stretches.len().saturating_sub(1) as u64
}

fn times(stretch: &Stretch) -> Value {
    json!({"from_unix_ms": stretch.from_ms, "until_unix_ms": stretch.until_ms})
}

fn line(label: &str, stretch: &Stretch) -> String {
    format!(
        "{label:12}{} to {}",
        time(stretch.from_ms),
        time(stretch.until_ms)
    )
}
