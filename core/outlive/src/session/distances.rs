//! Measures how far the units are, so that the manager can place a region near this process.
//!
//! A TCP handshake takes one round trip, and the unit's kernel answers it. So it needs no ticket,
//! and does not depend on how busy the unit or its disk is.

use std::os::fd::AsFd;
use std::time::Duration;

use outlive_fabric::tcp::shortest_round_trip;
use outlive_layout::catalog::MAX_UNITS;
use outlive_proto::v1;
use outlive_proto::v1::units_client::UnitsClient;
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};
use tonic::Status;
use tonic::transport::Channel;

use super::Session;

/// Handshakes with each unit. The fastest counts, because a busy host only adds time.
const SAMPLES: usize = 3;
/// Longest time for one handshake. TCP would repeat a lost one only after a second.
const SAMPLE_WITHIN: Duration = Duration::from_millis(200);
/// Longest time for the whole measurement, by which a silent unit delays a creation.
const MEASURE_WITHIN: Duration = Duration::from_millis(500);

/// Has no client if the session has a caller's own transport, which may lead anywhere.
#[derive(Clone)]
pub(super) struct DistanceMeter(Option<UnitsClient<Channel>>);

impl Session {
    pub(super) fn distance_meter(&self) -> DistanceMeter {
        DistanceMeter(
            self.control
                .transport()
                .connects()
                .map(|_| self.control.units.clone()),
        )
    }
}

impl DistanceMeter {
    /// The distances of the units that answer.
    pub(super) async fn measure(self) -> Result<Vec<v1::Distance>, Status> {
        let Some(mut manager) = self.0 else {
            return Ok(Vec::new());
        };
        let ports = manager
            .list_data_ports(v1::ListDataPortsRequest {})
            .await?
            .into_inner()
            .ports;
        let measuring: JoinSet<_> = ports.into_iter().take(MAX_UNITS).map(distance_to).collect();
        Ok(measuring.join_all().await.into_iter().flatten().collect())
    }
}

async fn distance_to(v1::DataPort { unit, mut address }: v1::DataPort) -> Option<v1::Distance> {
    let deadline = Instant::now() + MEASURE_WITHIN;
    let mut samples = Vec::new();
    for _ in 0..SAMPLES {
        let began = Instant::now();
        if began >= deadline {
            break;
        }
        let connecting = async {
            match address.parse::<std::net::SocketAddr>() {
                Ok(peer) => TcpStream::connect(peer).await,
                Err(_) => outlive_identity::connect_tcp(&address).await,
            }
        };
        let Ok(Ok(stream)) = timeout_at(deadline.min(began + SAMPLE_WITHIN), connecting).await else {
            continue;
        };
        samples.push(shortest_round_trip(stream.as_fd()).unwrap_or_else(|| began.elapsed()));
        if let (Ok(own), Ok(peer)) = (stream.local_addr(), stream.peer_addr()) {
            if peer.ip() == own.ip() || peer.ip().is_loopback() {
                return Some(v1::Distance {
                    unit,
                    round_trip_us: 0,
                });
            }
            // The next samples do not include a name's lookup.
            address = peer.to_string();
        }
    }
    let round_trip_us = u32::try_from(samples.iter().min()?.as_micros()).ok()?.max(1);
    Some(v1::Distance { unit, round_trip_us })
}
