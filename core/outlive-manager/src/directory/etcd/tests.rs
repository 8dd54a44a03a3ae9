//! Renewals of the lease, against a real etcd.

use std::time::Duration;

use outlive_chaos::etcd::Etcd as Server;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use super::*;

/// A value that only a listing returns.
const MARK: &[u8] = b"held back";

/// Passes connections on to `address`. From [`MARK`] on, a connection's answers wait for `gate`.
async fn link(listener: TcpListener, address: String, gate: watch::Receiver<bool>) {
    while let Ok((near, _)) = listener.accept().await {
        let (mut calls, mut to_caller) = near.into_split();
        let (mut answers, mut to_etcd) = TcpStream::connect(&address).await.unwrap().into_split();
        tokio::spawn(async move { tokio::io::copy(&mut calls, &mut to_etcd).await });
        let mut gate = gate.clone();
        tokio::spawn(async move {
            let mut buffer = vec![0; 1 << 16];
            while let Ok(read @ 1..) = answers.read(&mut buffer).await {
                if buffer[..read].windows(MARK.len()).any(|part| part == MARK) {
                    drop(gate.wait_for(|is_open| *is_open).await);
                }
                if to_caller.write_all(&buffer[..read]).await.is_err() {
                    return;
                }
            }
        });
    }
}

/// One of etcd's counters about renewals.
fn counted(metrics: &str, name: &str) -> u64 {
    let is_it = |line: &&str| line.starts_with(name) && line.contains("\"LeaseKeepAlive\"");
    let value = metrics
        .lines()
        .find(is_it)
        .and_then(|line| line.rsplit(' ').next());
    value.map_or(0, |value| value.parse().unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_lease_is_renewed_on_one_stream_while_the_keys_are_read() {
    let Some(server) = Server::start_or_skip(1) else {
        return;
    };
    let url = server.endpoints().remove(0);
    let client = etcdrs::Client::new(&url).unwrap();
    let key = format!("{}/regions/r", EtcdOptions::PREFIX);
    client.put(key).value(&MARK.repeat(10)[..]).await.unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let options = EtcdOptions::new(vec![format!("http://{}", listener.local_addr().unwrap())]);
    let (open, gate) = watch::channel(false);
    tokio::spawn(link(listener, url.replace("http://", ""), gate));
    let opening = tokio::spawn(async move {
        loop {
            // On a busy machine, a call before the listing may time out.
            if let Ok(etcd) = Etcd::open(&options, "slow", watch::channel(0).0).await {
                return etcd;
            }
        }
    });
    let renewed = async {
        loop {
            let metrics = server.http(0, "GET /metrics", "");
            let streams = counted(&metrics, "grpc_server_started_total");
            if counted(&metrics, "grpc_server_msg_received_total") >= streams + 3 {
                return;
            }
            tokio::time::sleep(limits::STANDBY_POLL).await;
        }
    };
    let renewed = tokio::time::timeout(Duration::from_secs(120), renewed).await;
    renewed.expect("several renewals on one stream");
    assert!(!opening.is_finished());
    open.send_replace(true);
    assert!(opening.await.unwrap().known().values.contains_key("regions/r"));
}
