//! A unit that answers its manager, but not on its data port.

use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;

use crate::support::Process;
use crate::support::site::{Site, eventually};

/// The connections that a proxy passes on. `None` once it is cut.
type Open = Mutex<Option<Vec<TcpStream>>>;

fn forward(proxy: &TcpListener, target: &str, open: &Open) {
    for client in proxy.incoming().flatten() {
        let mut open = open.lock().unwrap();
        let Some(open) = open.as_mut() else { return };
        let server = TcpStream::connect(target).unwrap();
        open.push(client.try_clone().unwrap());
        let there = (client.try_clone().unwrap(), server.try_clone().unwrap());
        for (mut from, mut to) in [there, (server, client)] {
            thread::spawn(move || std::io::copy(&mut from, &mut to));
        }
    }
}

/// Starts a site with a proxy before the data port of one unit.
fn start(site: &Site) -> ([Process; 4], Arc<Open>) {
    let manager = site.manager();
    let proxy = TcpListener::bind("127.0.0.1:0").unwrap();
    let mut command = site.unit_command(2, &site.trust_of(2));
    command.args(["--advertise-data", &proxy.local_addr().unwrap().to_string()]);
    let unit = Process::start(command);
    let data = unit.json_line()["data"].as_str().unwrap().to_owned();
    let open = Arc::new(Mutex::new(Some(Vec::new())));
    let shared = Arc::clone(&open);
    thread::spawn(move || forward(&proxy, &data, &shared));
    let all = [manager, unit, site.unit(0), site.unit(1)];
    let shows_all = |status: &str| site.hosts.iter().all(|it| status.contains(&it.ip().to_string()));
    eventually(|| {
        let status = site.status();
        status.starts_with("ok ") && shows_all(&status)
    });
    (all, open)
}

#[test]
fn a_unit_whose_data_port_is_cut_off_is_missed_although_no_catalog_changes() {
    let site = Site::new(3);
    let (_running, open) = start(&site);
    let connections = open.lock().unwrap().take().unwrap();
    for connection in connections {
        let _ = connection.shutdown(Shutdown::Both);
    }
    eventually(|| site.status().starts_with("UNIT AWAY "));
}

#[test]
fn a_pair_is_not_ready_if_only_its_open_connections_reach_a_unit() {
    let site = Site::new(3);
    let (_running, open) = start(&site);
    let _members = ["primary", "backup"].map(|role| {
        let member = Process::start(site.world.member("8MiB"));
        member.await_role(role);
        member
    });
    eventually(|| site.status().starts_with("ok "));
    let _still_open = open.lock().unwrap().take();
    eventually(|| {
        let status = site.status();
        status.starts_with("NOT READY ") && status.contains("gets no new connection to 127.0.0.1:")
    });
}
