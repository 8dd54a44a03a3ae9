//! The directory in a real etcd: all tests of several units, and what only etcd can do or suffer.

use std::collections::BTreeMap;

use outlive_manager::{AttachError, EtcdOptions};
use outlive_proto::v1::{AccessRight, CreateRegionRequest, ErrorCode, RegionKind, StatusRequest};
use serde_json::{Value, json};
use tokio_stream::StreamExt;

use crate::support::site::{A, B, C, Site as AnySite};
use crate::support::{Calls, create, raw, typed};

#[path = "several_units/mod.rs"]
#[expect(clippy::duplicate_mod, reason = "the same tests with another store")]
mod several_units;

const ETCD: bool = true;

type Site = AnySite<ETCD>;

/// `None` where there is no etcd.
async fn site() -> Option<Site> {
    Some(Site::new().await).filter(|site| site.etcd.is_some())
}

fn etcd<const E: bool>(site: &AnySite<E>) -> etcdrs::Client {
    etcdrs::Client::new(&site.etcd.as_ref().unwrap().endpoints()[0]).unwrap()
}

fn key(name: &str) -> String {
    format!("{}/{name}", EtcdOptions::PREFIX)
}

/// All keys but the seat.
async fn stored<const E: bool>(site: &AnySite<E>) -> BTreeMap<String, Value> {
    let prefix = key("");
    let listed = etcd(site).list_prefix(&prefix).await.unwrap();
    let entry = |record: etcdrs::Record| {
        let key = String::from_utf8(record.key()[prefix.len()..].to_vec()).unwrap();
        (key, serde_json::from_slice(record.value()).unwrap())
    };
    let records: Vec<_> = listed
        .into_stream()
        .map(Result::unwrap)
        .map(entry)
        .collect()
        .await;
    records.into_iter().filter(|(key, _)| key != "manager").collect()
}

async fn await_stored<const E: bool>(
    site: &AnySite<E>,
    what: &str,
    holds: impl Fn(&BTreeMap<String, Value>) -> bool,
) {
    site.until(what, async || holds(&stored(site).await)).await;
}

pub(crate) async fn await_listed<const E: bool>(site: &AnySite<E>, last: usize) {
    let lists_all =
        |stored: &BTreeMap<String, Value>| stored.get("listed").is_some_and(|it| it[last].is_string());
    await_stored(site, "all units are listed", lists_all).await;
}

async fn await_etcd(site: &Site, is_unreachable: bool) {
    site.until("the status tells of etcd", async || {
        let status = typed(site.client.clone().status(StatusRequest {}).await).unwrap();
        status.etcd.unwrap().away.is_empty() != is_unreachable
    })
    .await;
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn etcd_has_units_identities_names_places_and_rights() {
    let Some(site) = site().await else { return };
    site.client.admit("alice", true).await.unwrap();
    site.create("r").await.unwrap();
    let now = stored(&site).await;
    assert_eq!(now["units"]["units"][2]["address"], "c:1");
    assert_eq!(now["identities/alice"]["administrator"], true);
    assert_eq!(now["regions/r"]["witnesses"], json!([hex(&site.id(C))]));
    site.client
        .change("r", "bob", AccessRight::Reader, true)
        .await
        .unwrap();
    await_stored(&site, "bob may read", |now| {
        now["regions/r"]["readers"] == json!(["bob"])
    })
    .await;
    site.client.rename("r", "s", 0).await.unwrap();
    assert!(stored(&site).await.contains_key("regions/s"));
    await_stored(&site, "the name is free", |now| !now.contains_key("regions/r")).await;
    site.client.delete("s").await.unwrap();
    site.refuse_space(A, Some(ErrorCode::DiskFull));
    site.create("failed").await.unwrap_err();
    let is_empty = |now: &BTreeMap<String, Value>| !now.keys().any(|key| key.starts_with("regions/"));
    await_stored(&site, "no region is listed", is_empty).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_manager_knows_the_names_on_a_unit_that_it_has_never_reached() {
    let Some(mut site) = site().await else { return };
    create(&site.client, raw("on-a", &["alice"], &[])).await.unwrap();
    await_listed(&site, C).await;
    site.close(A).await;
    site.restart_manager(B).await;
    site.attached().await;
    let new = |name: &str| CreateRegionRequest {
        name: name.into(),
        ..raw("", &[], &[])
    };
    create(&site.client, new("free")).await.unwrap();
    let taken = create(&site.client, new("on-a")).await.unwrap_err();
    assert_eq!(taken.code, ErrorCode::UnitUnreachable, "{taken}");
    for (caller, region, expected) in [
        ("alice", "on-a", ErrorCode::UnitUnreachable),
        ("alice", "none", ErrorCode::NoSuchRegion),
        // Hidden, as if it were not there.
        ("bob", "on-a", ErrorCode::NoSuchRegion),
    ] {
        let shown = site.client_as(caller).show(region).await;
        assert_eq!(shown.unwrap_err().code, expected, "{caller}, {region}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn while_etcd_is_unreachable_only_new_names_and_identities_wait() {
    let Some(mut site) = site().await else { return };
    for name in ["r", "old"] {
        site.create(name).await.unwrap();
    }
    site.etcd.as_mut().unwrap().kill(0);
    await_etcd(&site, true).await;
    let opened = site.open("r", "p").await.unwrap();
    site.take_over("r", opened.generation, "q").await.unwrap();
    site.client
        .change("r", "bob", AccessRight::Reader, true)
        .await
        .unwrap();
    site.client.delete("old").await.unwrap();
    assert_eq!(
        site.create("new").await.unwrap_err().code,
        ErrorCode::EtcdUnreachable
    );
    let admitted = site.client.admit("alice", true).await;
    assert_eq!(admitted.unwrap_err().code, ErrorCode::EtcdUnreachable);
    assert!(!site.client_as("alice").whoami().await.unwrap().administrator);
    site.etcd.as_mut().unwrap().start_all();
    await_etcd(&site, false).await;
    site.create("new").await.unwrap();
    await_stored(&site, "etcd has caught up", |now| {
        !now.contains_key("regions/old") && now["regions/r"]["readers"] == json!(["bob"])
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_alarm_of_etcd_is_reported_before_a_write_meets_it() {
    let Some(site) = site().await else { return };
    site.create("r").await.unwrap();
    let alarm = |action: &str| {
        let body = json!({"action": action, "memberID": "1", "alarm": "NOSPACE"}).to_string();
        let answer = site
            .etcd
            .as_ref()
            .unwrap()
            .http(0, "POST /v3/maintenance/alarm", &body);
        assert!(answer.contains("NOSPACE"), "{answer}");
    };
    let await_status = async |is_full: bool| {
        site.until("the status tells of the alarm", async || {
            let status = typed(site.client.clone().status(StatusRequest {}).await).unwrap();
            let away = status.etcd.unwrap().away;
            if is_full {
                away.contains("NOSPACE")
            } else {
                away.is_empty()
            }
        })
        .await;
    };
    alarm("ACTIVATE");
    await_status(true).await;
    site.until("a new name is refused for that reason", async || {
        let refused = site.create("new").await.unwrap_err();
        refused.message.contains("NOSPACE") && !refused.message.contains("members")
    })
    .await;
    site.open("r", "p").await.unwrap();
    alarm("DEACTIVATE");
    await_status(false).await;
    site.create("new").await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn an_etcd_that_has_lost_everything_is_filled_from_the_units() {
    let Some(mut site) = site().await else { return };
    site.client.revoke("mallory").await.unwrap();
    site.create("r").await.unwrap();
    site.client.create("raw", RegionKind::Raw, 4096).await.unwrap();
    await_listed(&site, C).await;
    let before = stored(&site).await;
    for restarts in [false, true] {
        if restarts {
            site.manager.stop();
        }
        let cluster = site.etcd.as_mut().unwrap();
        cluster.destroy();
        cluster.start_all();
        if restarts {
            site.restart_manager(C).await;
        }
        await_stored(&site, "etcd is as before", |now| *now == before).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_of_etcd_brings_no_revoked_identity_back() {
    let Some(mut site) = site().await else { return };
    site.client.admit("mallory", true).await.unwrap();
    let backup = stored(&site).await;
    site.client.revoke("mallory").await.unwrap();
    site.manager.resign().await;
    for (name, value) in backup {
        etcd(&site)
            .put(key(&name))
            .value(value.to_string())
            .await
            .unwrap();
    }
    site.restart_manager(A).await;
    let refused = site.client_as("mallory").whoami().await;
    assert_eq!(refused.unwrap_err().code, ErrorCode::NoAccess);
    await_stored(&site, "etcd knows it", |now| {
        now["identities/mallory"]["revoked"] == true
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_elected_manager_attaches_and_writes() {
    let Some(site) = site().await else { return };
    let Err(AttachError::Directory(refused)) = site.another_manager(A).await else {
        panic!("two managers are elected");
    };
    assert_eq!(refused.code, ErrorCode::Superseded);
    site.create("r").await.unwrap();
    // As if its lease had run out, and a successor had not attached yet.
    etcd(&site)
        .put(key("manager"))
        .value(r#""another""#)
        .await
        .unwrap();
    assert_eq!(site.create("s").await.unwrap_err().code, ErrorCode::Superseded);
    assert!(!stored(&site).await.contains_key("regions/s"));
    assert_eq!(site.manager.superseded().await.code, ErrorCode::Superseded);
}
