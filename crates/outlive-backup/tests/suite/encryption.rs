//! An encrypted backup shows nothing, accepts nothing foreign, and can get another key.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::TryStreamExt;
use object_store::memory::InMemory;
use object_store::path::Path;
use object_store::{ObjectMeta, ObjectStore, ObjectStoreExt};
use outlive_backup::{Catalog, Error, Key, KeyError, Result, Store, change_key, verify};

use crate::support::{NAME, Site, append, noise, now, save, site, small};

const OLD: &str = "1";
const NEW: &str = "2";

fn key(digit: &str) -> Key {
    Key::parse(digit.repeat(64).as_bytes()).unwrap()
}

/// Another process, which has a key.
fn keyed(site: &Site, digit: &str) -> Site {
    let store = Store::over(site.objects.clone(), Duration::ZERO, Arc::default()).unwrap();
    Site {
        store: store.with_key(key(digit)),
        ..site.clone()
    }
}

fn objects(site: &Site, folder: &str) -> Vec<(Path, Bytes)> {
    let listed: Vec<ObjectMeta> = now(site.objects.list(Some(&folder.into())).try_collect());
    let read = |path: &Path| now(now(site.objects.get(path)).bytes());
    listed
        .iter()
        .map(|it| (it.location.clone(), read(&it.location)))
        .collect()
}

fn refusal<T>(result: Result<T>) -> Option<KeyError> {
    match result {
        Ok(_) => None,
        Err(Error::Key(error)) => Some(error),
        Err(error) => panic!("{error}"),
    }
}

#[test]
fn the_store_sees_neither_names_nor_data_and_only_changes_are_sent() {
    let (_server, site) = site();
    let primary = site.create(&outlive::RegionSpec::checkpoint(4 << 20));
    let (state, update) = (noise(0, 300 << 10), noise(1, 16));
    let sent = [b"a", b"b"].map(|end| {
        save(&primary, [&state[..], end].concat());
        append(&primary, &update);
        let writer = keyed(&site, OLD);
        writer.back_up().unwrap();
        writer.store.sent_bytes()
    });
    assert!(sent[1] < sent[0] / 4, "{sent:?}");
    assert_eq!(keyed(&site, OLD).state(None).unwrap(), site.read(NAME));
    // A name is stored behind its length.
    for secret in [&b"\x04shop"[..], &state[..16], &update[..]] {
        for (path, bytes) in objects(&site, "") {
            assert!(
                !path.as_ref().contains(NAME) && !bytes.windows(secret.len()).any(|it| it == secret),
                "{path}"
            );
        }
    }
}

#[test]
fn a_wrong_missing_or_needless_key_is_refused_and_changes_nothing() {
    let (_server, site) = site();
    save(&site.create(&small()), "state");
    let plain = site.fork();
    plain.back_up().unwrap();
    plain.forget();
    keyed(&site, OLD).back_up().unwrap();
    for (site, error) in [
        (keyed(&site, NEW), KeyError::Wrong),
        (site, KeyError::Needed),
        (keyed(&plain, OLD), KeyError::NotEncrypted),
    ] {
        let before = objects(&site, "");
        assert_eq!(
            [refusal(site.back_up()), refusal(site.state(None))],
            [Some(error); 2]
        );
        assert!(change_key(&site.store, &key("3")).is_err());
        assert_eq!(objects(&site, ""), before);
    }
}

#[test]
fn an_object_of_another_name_or_backup_is_damage() {
    let (_server, site) = site();
    save(
        &site.create(&outlive::RegionSpec::checkpoint(4 << 20)),
        noise(0, 300 << 10),
    );
    let (plain, other) = (site.fork(), keyed(&site.fork(), OLD));
    let [head, plain_head, other_head] = [keyed(&site, OLD), plain, other].map(|it| {
        it.back_up().unwrap();
        it.forget();
        objects(&it, "heads").pop().unwrap()
    });
    let largest = objects(&site, "data")
        .into_iter()
        .max_by_key(|(_, bytes)| bytes.len())
        .unwrap();
    for (path, bytes) in [
        (&largest.0, head.1),
        (&head.0, plain_head.1),
        (&head.0, other_head.1),
    ] {
        let site = keyed(&site.fork(), OLD);
        now(site.objects.put(path, bytes.into()));
        assert!(matches!(site.state(None), Err(Error::Damaged(_))));
        let said = format!(
            "{:?}",
            Catalog::read(&site.store).and_then(|it| verify(&it, &|_| ()))
        );
        assert!(said.contains(&format!("{path} fails authentication")), "{said}");
    }
}

#[test]
fn a_change_of_the_key_may_crash_at_any_request_and_uploads_no_data() {
    let (_server, site) = site();
    save(&site.create(&small()), "state");
    keyed(&site, OLD).back_up().unwrap();
    let stored = |site: &Site| [objects(site, "heads"), objects(site, "data")];
    for cut in 0.. {
        let fork = site.fork();
        let refusals = || [OLD, NEW].map(|digit| refusal(Catalog::read(&keyed(&fork, digit).store)));
        let crashing = fork.hooked(Duration::ZERO, move |request| request < cut).store;
        let has_finished = change_key(&crashing.with_key(key(OLD)), &key(NEW)).is_ok();
        if !has_finished {
            assert!(refusals().contains(&None), "{cut}");
            change_key(&keyed(&fork, OLD).store, &key(NEW)).unwrap();
        }
        assert_eq!(refusals(), [Some(KeyError::Wrong), None]);
        assert_eq!(stored(&fork), stored(&site));
        if has_finished {
            break;
        }
    }
}

#[test]
fn a_running_writer_outlasts_a_change_of_the_key_and_replaces_lost_envelopes() {
    let (_server, site) = site();
    let (primary, writer) = (site.create(&small()), keyed(&site, OLD));
    save(&primary, "state");
    writer.back_up().unwrap();
    change_key(&keyed(&site, OLD).store, &key(NEW)).unwrap();
    let envelopes = objects(&site, "keys");
    now(site.objects.put(&envelopes[0].0, "rot".into()));
    assert_eq!(keyed(&site, NEW).state(None).unwrap(), b"state");
    writer.back_up().unwrap();
    assert_eq!(objects(&site, "keys"), envelopes);

    envelopes
        .iter()
        .for_each(|(path, _)| now(site.objects.delete(path)));
    assert_eq!(refusal(keyed(&site, NEW).back_up()), Some(KeyError::Lost));
    append(&primary, "+");
    writer.back_up().unwrap();
    assert_eq!(keyed(&site, NEW).state(None).unwrap(), b"state+");
}

#[test]
fn two_first_writers_agree_on_one_data_key() {
    let (_server, site) = site();
    save(&site.create(&small()), "state");
    // The rival runs before each of the requests up to the first head.
    for turn in 0..20 {
        let site = Site::new(site.session.clone(), InMemory::new());
        let rival = keyed(&site, OLD);
        let mut first = site.hooked(Duration::ZERO, move |request| {
            request != turn || rival.back_up().is_ok()
        });
        first.store = first.store.with_key(key(OLD));
        let ended = first.back_up();
        assert!(
            matches!(ended, Ok(_) | Err(Error::Superseded)),
            "{turn}: {ended:?}"
        );
        assert_eq!(keyed(&site, OLD).times().len(), 1);
        site.forget();
    }
}
