//! `--kubernetes-service`. The pods' addresses are only written down, and never used.

use std::fs;

use serde_json::json;

use super::api_server::ApiServer;
use super::{await_ready, await_unready, kinds, member};
use crate::support::site::eventually;
use crate::support::{Process, World};

const A: &str = "192.0.2.1";
const B: &str = "192.0.2.2";

/// A member of `kind`, and the address of its probes. Its log is the file `IP.log`.
fn pod(kind: &str, world: &World, api: &ApiServer, pod_ip: &str) -> (Process, String) {
    let health = world.kept_address();
    let options = [&api.options()[..], &["--health", &health]].concat();
    let command = api.in_pod(member(kind, world, pod_ip, &options), pod_ip);
    let log = world.path(&format!("{pod_ip}.log"));
    (Process::start_logging(command, &log), health)
}

#[test]
fn the_service_follows_the_owner_and_an_edit_is_undone() {
    for kind in kinds() {
        let world = World::new();
        let (_server, api) = (world.serve(), ApiServer::start(&world));
        let (first, _) = pod(kind, &world, &api, A);
        let generation = api.await_route(A);
        let (_second, health) = pod(kind, &world, &api, B);
        await_ready(&health);
        // The token is rotated.
        api.state().token = "second".to_owned();
        fs::write(api.account.join("token"), "second\n").unwrap();
        first.kill();
        assert!(api.await_route(B) > generation);
        api.state().apply(&json!({"endpoints": []}));
        api.await_route(B);
    }
}

#[test]
fn the_status_is_not_ok_while_a_member_could_not_route_the_service() {
    for kind in kinds() {
        let world = World::new();
        let (_server, api) = (world.serve(), ApiServer::start(&world));
        let await_status = |words: &str| eventually(|| world.run(&["status"]).text().contains(words));
        let await_ok = || eventually(|| world.run(&["status", "--check"]).code == 0);
        api.state().forbidden = Some(A);
        let _owner = pod(kind, &world, &api, A);
        await_status("cannot route the Service cache: the API server answers 403");
        api.state().forbidden = None;
        api.await_route(A);
        let _standby = pod(kind, &world, &api, B);
        await_ok();
        api.state().forbidden = Some(B);
        await_status("a Role with `get` and `patch`");
        api.state().forbidden = None;
        await_ok();
        api.await_route(A);
    }
}

#[test]
fn the_owner_serves_whatever_the_api_server_does_and_names_the_remedy() {
    let world = World::new();
    let (_server, api) = (world.serve(), ApiServer::start(&world));
    api.state().is_silent = true;
    let (owner, health) = pod("kv", &world, &api, A);
    let client = redis::Client::open(format!("redis://{}", owner.member_address())).unwrap();
    owner.await_role("primary");
    let count: u64 = redis::cmd("INCR")
        .arg("n")
        .query(&mut client.get_connection().unwrap())
        .unwrap();
    assert_eq!(count, 1);
    let await_said = |words: &str| {
        await_unready(&health, words);
        eventually(|| {
            fs::read_to_string(world.path(&format!("{A}.log")))
                .unwrap()
                .contains(words)
        });
    };
    await_said("no answer within");
    for (status, remedy) in [(403, "a Role with `get` and `patch`"), (404, "create it")] {
        api.state().refusal = Some(status);
        api.state().is_silent = false;
        await_said(remedy);
    }

    // An API server that the account does not vouch for gets no token.
    let (authority, other) = (api.account.join("ca.crt"), world.trust().join("authority.pem"));
    let trusted = fs::read(&authority).unwrap();
    fs::copy(other, &authority).unwrap();
    await_said("invalid peer certificate");
    api.state().refusal = None;
    fs::write(authority, trusted).unwrap();
    api.await_route(A);
    await_ready(&health);
}

#[test]
fn a_later_generation_is_never_overwritten_even_if_it_comes_between_read_and_write() {
    let world = World::new();
    let (_server, api) = (world.serve(), ApiServer::start(&world));
    let annotated = |generation| json!({"annotations": {"outlive/generation": generation}});
    let endpoints = json!([{"addresses": [B]}]);
    api.state().racing = Some(json!({"metadata": annotated(json!("1000")), "endpoints": endpoints}));
    let (_owner, health) = pod("kv", &world, &api, A);
    await_unready(
        &health,
        "kubectl annotate endpointslice cache outlive/generation-",
    );
    let reads = api.state().reads;
    eventually(|| api.state().reads > reads + 1);
    assert_eq!(api.state().conflicts, 1);
    assert_eq!(api.state().slice["endpoints"], endpoints);
    api.state().apply(&json!({"metadata": annotated(json!(null))}));
    api.await_route(A);
}

#[test]
fn the_generation_of_a_deleted_region_does_not_count() {
    let world = World::new();
    let (_server, api) = (world.serve(), ApiServer::start(&world));
    let annotations = json!({"outlive/generation": "1000", "outlive/region": "0123"});
    api.state()
        .apply(&json!({"metadata": {"annotations": annotations}}));
    let _owner = pod("kv", &world, &api, A);
    assert!(api.await_route(A) < 1000);
}

#[test]
fn a_pod_that_could_never_route_is_refused_at_its_start() {
    let world = World::new();
    let api = ApiServer::start(&world);
    let refusal = |without: &str| {
        let mut command = api.in_pod(member("kv", &world, A, &api.options()), A);
        let ended = command.env_remove(without).output().unwrap();
        assert_eq!(ended.status.code(), Some(2));
        String::from_utf8(ended.stderr).unwrap()
    };
    assert!(refusal("POD_IP").contains("status.podIP"));
    assert!(refusal("KUBERNETES_SERVICE_HOST").contains("no pod"));
    fs::remove_file(api.account.join("namespace")).unwrap();
    assert!(refusal("NOTHING").contains("automountServiceAccountToken"));
}
